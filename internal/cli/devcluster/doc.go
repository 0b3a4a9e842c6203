// Package devcluster runs the test cluster of 'unkai dev': one 'unkai serve' child process per
// node, on loopback.
//
// Run takes these steps:
//
//  1. It allocates ports and starts the nodes, at most maxConcurrentStarts at a time. The first
//     node creates the cluster, and the others join it.
//  2. It polls until all nodes are attached and serving, and no bucket is migrating.
//  3. It executes commands from the input, which kill, pause and heal nodes.
//  4. It stops the nodes, and deletes the data if the directory is temporary.
//
// Each child has its own process group, so Ctrl-C reaches only the parent. On Linux the kernel
// also kills the children if the parent dies.
//
// The goroutine that calls Run owns all state, so there are no locks. One goroutine reads the
// input. One goroutine per child waits for it to exit, and reports it on the exited channel.
package devcluster
