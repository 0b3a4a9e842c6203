package loader

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"unkai/internal/migrate/records"
)

// The parts of memcached's binary protocol that a get needs.
const (
	packetHead    = 24
	packetRequest = 0x80
	packetAnswer  = 0x81
	packetMissing = 1
	maxPacket     = 1 << 30
)

// readPacket fetches the next key that the text protocol cannot express.
func (m *MemcachedReader) readPacket() (*records.Record, error) {
	k := m.now.apart[0]
	m.now.apart = m.now.apart[1:]
	m.done++
	if m.packets == nil {
		conn, err := m.dial()
		if err != nil {
			return nil, err
		}
		m.packets = conn
	}
	if err := m.packets.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return nil, err
	}
	q := make([]byte, packetHead, packetHead+len(k.key))
	q[0] = packetRequest
	binary.BigEndian.PutUint16(q[2:], uint16(len(k.key)))
	binary.BigEndian.PutUint32(q[8:], uint32(len(k.key)))
	if _, err := m.packets.Write(append(q, k.key...)); err != nil {
		return nil, err
	}
	head := q[:packetHead]
	if _, err := io.ReadFull(m.packets, head); err != nil {
		return nil, fmt.Errorf("get key %q, which requires the binary protocol: %w", k.key, err)
	}
	extras, status, size := int(head[4]), binary.BigEndian.Uint16(head[6:]), int(binary.BigEndian.Uint32(head[8:]))
	if head[0] != packetAnswer || size > maxPacket || size < extras {
		return nil, fmt.Errorf("unexpected response: %x", head)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(m.packets, body); err != nil {
		return nil, err
	}
	switch {
	case status == packetMissing:
		m.Missing++
		return nil, nil
	case status != 0 || extras != 4:
		return nil, fmt.Errorf("key %q: status %d: %q", k.key, status, body)
	}
	rec := &records.Record{Key: k.key}
	rec.Flags, rec.Value, rec.Expiry = binary.BigEndian.Uint32(body), body[extras:], k.expiry*1000
	return rec, nil
}
