package e2e

import (
	endian "encoding/binary"
	"fmt"
	"io"
)

// packet is a request or reply of the binary protocol.
type packet struct {
	op                 byte
	status             uint16 // Replies only
	extras, key, value string
	opaque             uint32
	cas                uint64
}

const binaryHeaderLen = 24

func (p packet) appendTo(b []byte) []byte {
	b = append(b, 0x80, p.op)
	b = endian.BigEndian.AppendUint16(b, uint16(len(p.key)))
	b = append(b, byte(len(p.extras)), 0, 0, 0)
	b = endian.BigEndian.AppendUint32(b, uint32(len(p.extras)+len(p.key)+len(p.value)))
	b = endian.BigEndian.AppendUint32(b, p.opaque)
	b = endian.BigEndian.AppendUint64(b, p.cas)
	return append(b, p.extras+p.key+p.value...)
}

func readPacket(r io.Reader) (packet, error) {
	var h [binaryHeaderLen]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return packet{}, err
	}
	key, extras, size := int(endian.BigEndian.Uint16(h[2:])), int(h[4]), int(endian.BigEndian.Uint32(h[8:]))
	if h[0] != 0x81 || h[5] != 0 || key+extras > size || size > 64<<20 {
		return packet{}, fmt.Errorf("invalid reply header: %x", h)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return packet{}, err
	}
	return packet{
		op: h[1], status: endian.BigEndian.Uint16(h[6:]), opaque: endian.BigEndian.Uint32(h[12:]), cas: endian.BigEndian.Uint64(h[16:]),
		extras: string(body[:extras]), key: string(body[extras : extras+key]), value: string(body[extras+key:]),
	}, nil
}

// encodeExtras encodes numbers as the extras field of a packet.
func encodeExtras(n ...uint32) string {
	var b []byte
	for _, n := range n {
		b = endian.BigEndian.AppendUint32(b, n)
	}
	return string(b)
}
