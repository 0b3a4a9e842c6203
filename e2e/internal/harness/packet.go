package harness

import (
	"encoding/binary"
	"fmt"
	"io"
)

// Packet is a request or reply of the memcached binary protocol.
type Packet struct {
	Op                 byte   // The opcode
	Status             uint16 // Replies only
	Extras, Key, Value string
	Opaque             uint32 // The server copies it into the reply
	CAS                uint64
}

const (
	binaryHeaderLen = 24
	requestMagic    = 0x80
	replyMagic      = 0x81
)

// AppendTo appends the packet as a request.
func (p Packet) AppendTo(b []byte) []byte {
	b = append(b, requestMagic, p.Op)
	b = binary.BigEndian.AppendUint16(b, uint16(len(p.Key)))
	b = append(b, byte(len(p.Extras)), 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(len(p.Extras)+len(p.Key)+len(p.Value)))
	b = binary.BigEndian.AppendUint32(b, p.Opaque)
	b = binary.BigEndian.AppendUint64(b, p.CAS)
	return append(b, p.Extras+p.Key+p.Value...)
}

// ReadPacket reads one reply.
func ReadPacket(r io.Reader) (Packet, error) {
	var h [binaryHeaderLen]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return Packet{}, err
	}
	key, extras, size := int(binary.BigEndian.Uint16(h[2:])), int(h[4]), int(binary.BigEndian.Uint32(h[8:]))
	if h[0] != replyMagic || h[5] != 0 || key+extras > size || size > 64<<20 {
		return Packet{}, fmt.Errorf("invalid reply header: %x", h)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return Packet{}, err
	}
	return Packet{
		Op: h[1], Status: binary.BigEndian.Uint16(h[6:]), Opaque: binary.BigEndian.Uint32(h[12:]), CAS: binary.BigEndian.Uint64(h[16:]),
		Extras: string(body[:extras]), Key: string(body[extras : extras+key]), Value: string(body[extras+key:]),
	}, nil
}

// EncodeExtras encodes numbers as the extras field of a packet.
func EncodeExtras(n ...uint32) string {
	var b []byte
	for _, n := range n {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return string(b)
}
