package repair

import "unkai/internal/peer/rpc"

// PairDigestMethod calls Repairer.HandlePairDigest on a node.
const PairDigestMethod rpc.Method[uint64, bool] = "same"
