//go:build !linux

package resources

// UseHugePages does nothing on this system.
func (Memory) UseHugePages(<-chan struct{}) {}
