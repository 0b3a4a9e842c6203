package errcode

import "strings"

// COMPAT(0.8.0): That release sends some of these texts without a code, and recognizes errors by them. The texts must
// not change.
const (
	CleanupPendingText   = "has yet to forget"
	FlushDisabledText    = "flush_all is disabled on this node"
	MalformedMessageText = "a message between nodes is not well formed"
	OverloadedText       = "overloaded: too many operations at once; try again later"
	TLSRequiredText      = "this port speaks TLS: ask by https://"
	TopologyChangedText  = "has changed"
)

// InferFromPeer returns the code of an error that a peer sent without one, or "".
func InferFromPeer(text string) Code {
	switch {
	case strings.HasSuffix(text, OverloadedText):
		return Overloaded
	case strings.Contains(text, MalformedMessageText):
		return MalformedMessage
	case strings.Contains(text, FlushDisabledText):
		return FlushDisabled
	}
	return ""
}
