package netclient

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
)

// The framing of memcached's binary protocol.
const (
	binaryHeaderLen     = 24
	binaryRequestMagic  = 0x80
	binaryResponseMagic = 0x81
)

var errNotBinary = errors.New("the server does not speak the memcached binary protocol")

// BinaryReply is a response of the binary protocol that has no key.
type BinaryReply struct {
	Status        uint16
	CAS           uint64
	Extras, Value []byte
}

// SendBinaryRequest sends a request without extras, and reads a response whose body has at most maxReply bytes. The
// caller sets the deadline.
func SendBinaryRequest(c net.Conn, opcode byte, key, value string, maxReply uint32) (BinaryReply, error) {
	header := make([]byte, binaryHeaderLen)
	header[0], header[1] = binaryRequestMagic, opcode
	binary.BigEndian.PutUint16(header[2:], uint16(len(key)))
	binary.BigEndian.PutUint32(header[8:], uint32(len(key)+len(value)))
	if _, err := c.Write(append(header, key+value...)); err != nil {
		return BinaryReply{}, err
	}
	if _, err := io.ReadFull(c, header); err != nil {
		return BinaryReply{}, err
	}
	extrasLen, size := uint32(header[4]), binary.BigEndian.Uint32(header[8:])
	if header[0] != binaryResponseMagic || size > maxReply || size < extrasLen {
		return BinaryReply{}, errNotBinary
	}
	body := make([]byte, size)
	_, err := io.ReadFull(c, body)
	return BinaryReply{
		Status: binary.BigEndian.Uint16(header[6:]),
		CAS:    binary.BigEndian.Uint64(header[16:]),
		Extras: body[:extrasLen],
		Value:  body[extrasLen:],
	}, err
}
