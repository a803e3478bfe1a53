// HTTP headers for forwarding control API calls to a member through another member or an agent.

/** Name of the member that should handle the call. The default is the member that receives it. */
export const MEMBER_HEADER = 'skep-member'
/**
 * Original client address of a forwarded call, for the audit log. It is only as trustworthy as the forwarder.
 */
export const RELAYED_HEADER = 'skep-relayed-for'
