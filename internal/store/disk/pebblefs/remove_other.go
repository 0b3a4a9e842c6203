//go:build !unix

package pebblefs

func (g *Guard) removeGradually(name string) error { return g.FS.Remove(name) }
