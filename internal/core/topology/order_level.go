package topology

// OrderLevel is of release 0.9.0. From it on, the writes of a connection become visible in order (package hold).
//
// COMPAT(0.8.0): Each use of this name has a branch for the previous level.
const OrderLevel = 10
