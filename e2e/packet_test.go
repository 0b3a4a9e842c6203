package e2e

import (
	endian "encoding/binary"
	"fmt"
	"io"
)

// Packet is a request or reply of the binary protocol.
type Packet struct {
	Op                 byte
	Status             uint16 // Replies only
	Extras, Key, Value string
	Opaque             uint32
	CAS                uint64
}

const binaryHeaderLen = 24

func (p Packet) AppendTo(b []byte) []byte {
	b = append(b, 0x80, p.Op)
	b = endian.BigEndian.AppendUint16(b, uint16(len(p.Key)))
	b = append(b, byte(len(p.Extras)), 0, 0, 0)
	b = endian.BigEndian.AppendUint32(b, uint32(len(p.Extras)+len(p.Key)+len(p.Value)))
	b = endian.BigEndian.AppendUint32(b, p.Opaque)
	b = endian.BigEndian.AppendUint64(b, p.CAS)
	return append(b, p.Extras+p.Key+p.Value...)
}

func ReadPacket(r io.Reader) (Packet, error) {
	var h [binaryHeaderLen]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return Packet{}, err
	}
	key, extras, size := int(endian.BigEndian.Uint16(h[2:])), int(h[4]), int(endian.BigEndian.Uint32(h[8:]))
	if h[0] != 0x81 || h[5] != 0 || key+extras > size || size > 64<<20 {
		return Packet{}, fmt.Errorf("invalid reply header: %x", h)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return Packet{}, err
	}
	return Packet{
		Op: h[1], Status: endian.BigEndian.Uint16(h[6:]), Opaque: endian.BigEndian.Uint32(h[12:]), CAS: endian.BigEndian.Uint64(h[16:]),
		Extras: string(body[:extras]), Key: string(body[extras : extras+key]), Value: string(body[extras+key:]),
	}, nil
}

// EncodeExtras encodes numbers as the extras field of a packet.
func EncodeExtras(n ...uint32) string {
	var b []byte
	for _, n := range n {
		b = endian.BigEndian.AppendUint32(b, n)
	}
	return string(b)
}
