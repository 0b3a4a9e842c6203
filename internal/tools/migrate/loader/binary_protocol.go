package loader

import (
	"encoding/binary"
	"fmt"
	"time"

	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
)

// MemcachedReader uses the text protocol for most keys. A key with spaces or control characters needs
// base64 there, which old servers lack and which can make the key too long. This file reads such keys over
// a second connection with the binary protocol.

// The parts of memcached's binary protocol that a get needs.
const (
	opcodeGet         = 0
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
	reply, err := netclient.SendBinaryRequest(m.binaryConn, opcodeGet, string(k.key), "", maxPacket)
	switch {
	case err != nil:
		return fmt.Errorf("get key %q, which requires the binary protocol: %w", k.key, err)
	case reply.Status == statusKeyNotFound:
		m.addMissing(k)
		return nil
	case reply.Status != 0 || len(reply.Extras) != 4: // The extras of a hit are its flags
		return fmt.Errorf("key %q: status %d: %q", k.key, reply.Status, reply.Value)
	}
	m.addItem(k, kv.Item{Value: reply.Value, Flags: binary.BigEndian.Uint32(reply.Extras), Expiry: 1000 * k.expiry})
	return nil
}
