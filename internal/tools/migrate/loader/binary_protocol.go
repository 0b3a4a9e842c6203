package loader

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"unkai/internal/core/kv"
)

// MemcachedReader uses the text protocol for most keys. A key with spaces or control characters needs
// base64 there, which old servers lack and which can make the key too long. This file reads such keys over
// a second connection with the binary protocol.

// The parts of memcached's binary protocol that a get needs.
const (
	packetHeaderLen   = 24
	magicRequest      = 0x80
	magicResponse     = 0x81
	statusKeyNotFound = 1
	// maxPacket is memcached's highest item size limit. It bounds the allocation for an invalid response.
	maxPacket = 1 << 30
)

// getBinary fetches a key that the text protocol cannot express.
func (m *MemcachedReader) getBinary(k listedKey) error {
	if m.binaryConn == nil {
		conn, err := m.dial()
		if err != nil {
			return err
		}
		m.binaryConn = conn
	}
	if err := m.binaryConn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return err
	}
	req := make([]byte, packetHeaderLen, packetHeaderLen+len(k.key))
	req[0] = magicRequest                                   // The opcode that follows is 0, which means get
	binary.BigEndian.PutUint16(req[2:], uint16(len(k.key))) // Key length
	binary.BigEndian.PutUint32(req[8:], uint32(len(k.key))) // Body length
	if _, err := m.binaryConn.Write(append(req, k.key...)); err != nil {
		return err
	}
	head := req[:packetHeaderLen]
	if _, err := io.ReadFull(m.binaryConn, head); err != nil {
		return fmt.Errorf("get key %q, which requires the binary protocol: %w", k.key, err)
	}
	extras := int(head[4]) // The bytes that precede the value; a hit has 4, with the flags
	status := binary.BigEndian.Uint16(head[6:])
	size := int(binary.BigEndian.Uint32(head[8:]))
	if head[0] != magicResponse || size > maxPacket || size < extras {
		return fmt.Errorf("unexpected response: %x", head)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(m.binaryConn, body); err != nil {
		return err
	}
	switch {
	case status == statusKeyNotFound:
		m.addMissing(k)
		return nil
	case status != 0 || extras != 4:
		return fmt.Errorf("key %q: status %d: %q", k.key, status, body)
	}
	m.addItem(k, kv.Item{Value: body[extras:], Flags: binary.BigEndian.Uint32(body), Expiry: 1000 * k.expiry})
	return nil
}
