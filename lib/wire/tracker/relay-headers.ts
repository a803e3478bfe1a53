// The HTTP headers of the control API. Most serve calls that another member or an agent forwards.

/** Name of the member that should handle the call. The default is the member that receives it. */
export const MEMBER_HEADER = 'skep-member'
/**
 * Original client address of a forwarded call, for the audit log. It is only as trustworthy as the forwarder.
 */
export const RELAYED_HEADER = 'skep-relayed-for'
/** Why a call was rejected before its handler, percent-encoded. Connect ignores such a body in a stream. */
export const REJECTION_HEADER = 'skep-rejection'
