package repair

import "unkai/internal/peer/rpc"

// PairDigestMethod calls Repairer.HandlePairDigest on a node. The response reports whether the receiver has the
// same pair digest, in which case repair need not compare those buckets individually.
const PairDigestMethod rpc.Method[uint64, bool] = "same"
