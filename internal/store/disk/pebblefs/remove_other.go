//go:build !unix

package pebblefs

// removeGradually removes a file in one step, because only Unix can truncate a file after unlinking
// it.
func (g *Guard) removeGradually(name string) error { return g.FS.Remove(name) }
