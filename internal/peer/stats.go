package peer

// Stats holds the counters of a Transport.
type Stats struct {
	Calls         int64 // Requests accepted for sending
	Responses     int64 // Responses received, including rejections
	Timeouts      int64
	Lost          int64 // Calls whose connection broke
	Busy          int64 // Calls not sent because of a full queue
	Unreachable   int64 // Calls not sent for lack of a connection
	Served        int64 // Requests received
	BytesIn       int64
	BytesOut      int64
	Connects      int64 // Successful dials, including reconnects
	RejectedConns int64 // Inbound connections rejected
	OutgoingConns int64 // Currently open, like IncomingConns
	IncomingConns int64
}

func (s *Stats) add(o *Stats) {
	s.Calls += o.Calls
	s.Responses += o.Responses
	s.Timeouts += o.Timeouts
	s.Lost += o.Lost
	s.Busy += o.Busy
	s.Served += o.Served
	s.BytesIn += o.BytesIn
	s.BytesOut += o.BytesOut
}

// Stats returns a snapshot of the counters.
func (t *Transport) Stats() Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.total
	s.Unreachable = t.unreachableCalls.Load()
	for o := range t.out {
		o.addStatsTo(&s)
		if o.up.Load() {
			s.OutgoingConns++
		}
	}
	for i := range t.in {
		i.addStatsTo(&s)
		s.IncomingConns++
	}
	return s
}

func (fc *framedConn) addStatsTo(s *Stats) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	s.add(&fc.stats)
}
