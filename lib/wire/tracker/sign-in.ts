// The two calls with which the web UI at one replica signs its user in at another. Only the HTTP port serves
// them, and only as JSON, so they are not in cluster.proto.

/** Takes `{ replicas: [NAME] }` and a token. Returns `{ codes: { NAME: CODE } }`. */
export const ISSUE_SIGN_IN_CODES_PATH = '/skep.cluster.v1.Cluster/IssueSignInCodes'
/** Takes `{ code }` and needs no token. Returns `{ token }`. */
export const REDEEM_SIGN_IN_CODE_PATH = '/skep.cluster.v1.Cluster/RedeemSignInCode'
/** Maximum number of replicas in one request for codes. */
export const MAX_SIGN_IN_CODES = 64
