package status

import (
	"testing"

	"unkai/internal/peer"
)

// A node of any earlier release must count as responding, or a rolling upgrade never finds a restart safe.
func TestEarlierReleasesRejectTheRestartMethod(t *testing.T) {
	for text, want := range map[string]bool{
		"not understood":  true, // Up to 24ab650
		"unknown request": true,
		"too many restart_safe requests, or this node is stopping; try again": false,
	} {
		if got := isUnknownMethod(&peer.RemoteError{Text: text}); got != want {
			t.Errorf("%q: got %t", text, got)
		}
	}
}
