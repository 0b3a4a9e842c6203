package loader

import (
	"bufio"
	"net"
	"strings"
	"time"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/migrate/records"
)

// support is what the server can store with one request.
type support byte

const (
	unprobed support = iota
	oneValue
	severalValues
	givenTerms // several values and their index terms
)

// maxSeveral is the maximum total size of the values in one request.
const maxSeveral = 15 << 20

// supportFor returns how a record can be stored. Earlier releases and memcached accept only one value,
// without index terms.
func (l *Loader) supportFor(r *records.Record) support {
	if len(r.Siblings) == 0 && !terms.HasMagicPrefix(r.Value) || len(r.Siblings) > unkai.MaxBeside || r.Size() > maxSeveral {
		return oneValue
	}
	until := time.Now().Add(l.cfg.RetryTimeout)
	for i := 0; l.known == unprobed && l.ctx.Err() == nil; i++ {
		conn, err := l.cfg.dial(l.ctx, l.cfg.Endpoints[i%len(l.cfg.Endpoints)])
		if err == nil {
			l.known, err = probeSupport(conn)
		}
		switch {
		case err == nil:
		case time.Now().After(until):
			l.fail(err)
		case (i+1)%len(l.cfg.Endpoints) == 0:
			select {
			case <-l.ctx.Done():
			case <-time.After(lastPause):
			}
		}
	}
	return l.known
}

// probeSupport sends a V request without values. Every known server rejects it, each with its own
// message. The negative TTL keeps any other server from storing it.
func probeSupport(conn net.Conn) (support, error) {
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return unprobed, err
	}
	if _, err := conn.Write([]byte("ms unkai-several-values 0 V ME T-1\r\n\r\n")); err != nil {
		return unprobed, err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	switch {
	case err != nil:
		return unprobed, err
	case strings.HasPrefix(line, "CLIENT_ERROR bad values") && strings.Contains(line, "TERMS"):
		return givenTerms, nil
	case strings.HasPrefix(line, "CLIENT_ERROR bad values"):
		return severalValues, nil
	}
	return oneValue, nil
}
