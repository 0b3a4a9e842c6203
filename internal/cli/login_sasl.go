package cli

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"unkai/internal/adminclient"
	"unkai/internal/cli/render"
)

// The parts of the memcached binary protocol that SASL needs.
const (
	saslHeaderLen      = 24
	saslRequestMagic   = 0x80
	saslResponseMagic  = 0x81
	saslList           = 0x20
	saslStart          = 0x21
	saslUnknownCommand = 0x81
	saslMaxReply       = 1 << 10
)

var (
	errNoUsers    = errors.New("the server has no users")
	errBinaryOnly = errors.New("the server closed the connection after SASL")
)

// saslLogin authenticates connections to a memcached port.
type saslLogin struct {
	*adminclient.Login
	warnNoUsers func()
}

func newLoginFunc(l *adminclient.Login, warnNoUsers func()) loginFunc {
	return saslLogin{l, warnNoUsers}.connect
}

// connect opens a connection that is authenticated and ready for text commands. It uses SASL,
// because a server that does not know the user treats memcached's text login as an ordinary set.
func (l saslLogin) connect(dial func() (net.Conn, error)) (net.Conn, error) {
	c, err := dialWith(dial, l.authenticate)
	switch {
	case errors.Is(err, errNoUsers):
		l.warnNoUsers()
		return dial()
	case errors.Is(err, errBinaryOnly): // an earlier release, which has just accepted the password
		return dialWith(dial, l.authenticateByText)
	}
	return c, err
}

func dialWith(dial func() (net.Conn, error), handshake func(net.Conn) error) (net.Conn, error) {
	c, err := dial()
	if err != nil {
		return nil, err
	}
	if err = c.SetDeadline(time.Now().Add(requestTimeout)); err == nil {
		err = handshake(c)
	}
	if err == nil {
		err = c.SetDeadline(time.Time{})
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// authenticate logs in with SASL PLAIN and switches the connection to the text protocol. It sends
// the password only to a server that offers PLAIN.
func (l saslLogin) authenticate(c net.Conn) error {
	status, reply, err := sendSASLRequest(c, saslList, "", "")
	switch {
	case err != nil:
		return fmt.Errorf("log in: %w", err)
	case status == saslUnknownCommand:
		return errNoUsers
	case status != 0 || !strings.Contains(reply, "PLAIN"):
		return fmt.Errorf("log in: the server does not offer SASL PLAIN: %q", reply)
	}
	if status, reply, err = sendSASLRequest(c, saslStart, "PLAIN", "\x00"+l.Name+"\x00"+l.Password); err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	if status != 0 {
		return l.rejectionError(reply)
	}
	reply, err = sendTextRequest(c, "mn\r\n")
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return errBinaryOnly
	case err == nil && reply != "MN":
		return l.rejectionError(reply)
	}
	return err
}

// authenticateByText sends the text login. Its flags and TTL are not numbers: a login ignores both,
// and a server that treats the request as a set rejects it.
func (l saslLogin) authenticateByText(c net.Conn) error {
	reply, err := sendTextRequest(c, fmt.Sprintf("set login - - %d\r\n%s %s\r\n", len(l.Name)+1+len(l.Password), l.Name, l.Password))
	if err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	if reply != "STORED" {
		return l.rejectionError(reply)
	}
	return nil
}

func (l saslLogin) rejectionError(reply string) error {
	return fmt.Errorf("authentication failed for user %s (%s): check the --login file and unkai user list", render.Printable(l.Name), render.Printable(reply))
}

func sendSASLRequest(c net.Conn, opcode byte, key, value string) (status uint16, reply string, err error) {
	header := make([]byte, saslHeaderLen)
	header[0], header[1] = saslRequestMagic, opcode
	binary.BigEndian.PutUint16(header[2:], uint16(len(key)))
	binary.BigEndian.PutUint32(header[8:], uint32(len(key)+len(value)))
	if _, err := c.Write(append(header, key+value...)); err != nil {
		return 0, "", err
	}
	if _, err := io.ReadFull(c, header); err != nil {
		return 0, "", err
	}
	size := binary.BigEndian.Uint32(header[8:])
	if header[0] != saslResponseMagic || size > saslMaxReply {
		return 0, "", errors.New("the server does not speak the memcached binary protocol: use the --listen address of a node or gateway")
	}
	body := make([]byte, size)
	_, err = io.ReadFull(c, body)
	return binary.BigEndian.Uint16(header[6:]), string(body), err
}

// sendTextRequest sends a request and reads one line, byte by byte, so that nothing after it is consumed.
func sendTextRequest(c net.Conn, request string) (string, error) {
	if _, err := io.WriteString(c, request); err != nil {
		return "", err
	}
	var line []byte
	for one := make([]byte, 1); len(line) < saslMaxReply && !bytes.HasSuffix(line, []byte("\r\n")); line = append(line, one...) {
		if _, err := io.ReadFull(c, one); err != nil {
			return "", err
		}
	}
	return strings.TrimSpace(string(line)), nil
}
