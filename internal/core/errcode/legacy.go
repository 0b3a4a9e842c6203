package errcode

import "strings"

// Releases 0.5.0 and earlier send some of these texts without a code, and recognize errors by them. The texts must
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

// InferFromHTTP returns the code of an HTTP response that has none, or "".
func InferFromHTTP(status int, body string) Code {
	const badRequest, conflict = 400, 409
	switch {
	case status == badRequest && strings.Contains(body, TLSRequiredText):
		return TLSRequired
	case status != conflict:
		return ""
	case strings.Contains(body, TopologyChangedText):
		return TopologyChanged
	case strings.Contains(body, CleanupPendingText):
		return CleanupPending
	}
	return Conflict
}

// IsUnknownField reports whether a server rejected a JSON request because its release predates one of the fields.
func IsUnknownField(err error) bool {
	return err != nil && strings.Contains(err.Error(), "unknown field \"")
}
