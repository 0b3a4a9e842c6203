package peer

// MaxCalls is the limit on the calls in flight on a connection.
const MaxCalls = maxCalls

// ExtendTimeouts raises the handshake and liveness timeouts to their maximum, as after a pause of
// this process. Tests in real time call it so that a busy machine does not fail a dial.
func (t *Transport) ExtendTimeouts() {
	t.localDelay.recordSilence(t.clock.currentTick(), maxTimeoutTicks)
}
