package loader

import (
	"bufio"
	"net"
	"strings"
	"time"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/migrate/records"
	"unkai/internal/wait"
)

// serverSupport describes what the server can store with one request.
type serverSupport byte

const (
	supportUnknown serverSupport = iota
	supportOneValue
	supportSiblings
	supportTerms // Siblings and explicit index terms
)

const maxMultiValueBytes = 15 << 20

// supportFor returns how a record can be stored. Earlier releases and memcached accept only one value,
// without index terms.
func (l *Loader) supportFor(r *records.Record) serverSupport {
	if len(r.Siblings) == 0 && !terms.HasMagicPrefix(r.Value) || len(r.Siblings) > unkai.MaxBeside || r.Size() > maxMultiValueBytes {
		return supportOneValue
	}
	deadline := time.Now().Add(l.cfg.RetryTimeout)
	for i := 0; l.support == supportUnknown && l.ctx.Err() == nil; i++ {
		conn, err := l.cfg.dial(l.ctx, l.cfg.Endpoints[i%len(l.cfg.Endpoints)])
		if err == nil {
			l.support, err = probeSupport(conn)
		}
		switch {
		case err == nil:
		case time.Now().After(deadline):
			l.fail(err)
		case (i+1)%len(l.cfg.Endpoints) == 0:
			_ = wait.Sleep(l.ctx, maxBackoff) // The loop condition checks ctx
		}
	}
	return l.support
}

// probeSupport sends a V request without values. Every known server rejects it, each with its own
// message. The negative TTL keeps any other server from storing it.
func probeSupport(conn net.Conn) (serverSupport, error) {
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return supportUnknown, err
	}
	if _, err := conn.Write([]byte("ms unkai-several-values 0 V ME T-1\r\n\r\n")); err != nil {
		return supportUnknown, err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	switch {
	case err != nil:
		return supportUnknown, err
	case strings.HasPrefix(line, "CLIENT_ERROR bad values") && strings.Contains(line, "TERMS"):
		return supportTerms, nil
	case strings.HasPrefix(line, "CLIENT_ERROR bad values"):
		return supportSiblings, nil
	}
	return supportOneValue, nil
}
