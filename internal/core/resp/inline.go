package resp

import (
	"bytes"
	"strconv"
	"strings"
)

// A Redis request is normally an array of bulk strings (parser.go). Any other input is an inline request,
// as typed into telnet. Clients of HTTP and TLS therefore also end up here, and get their own errors.

const (
	maxInlineLen = 64 << 10 // Redis's limit
	whiteSpace   = " \t\r\v\f"
	// tlsHandshake is the first byte of a TLS connection.
	tlsHandshake = 0x16

	// ErrHTTP stops a web page that makes a browser send commands in a request's body.
	ErrHTTP = ProtocolError("this port does not speak HTTP")
	// ErrTLS means that the client started a TLS handshake.
	ErrTLS = ProtocolError("this port does not use TLS")

	errQuotes = ProtocolError("unbalanced quotes in request")
)

// parseInline parses a request as a person types it: one line of words, which may be quoted.
func (p *Parser) parseInline(input []byte, args [][]byte) (_ [][]byte, n int, err error) {
	if input[0] == tlsHandshake {
		return args, 0, ErrTLS
	}
	input = input[:min(len(input), maxInlineLen)]
	end := bytes.IndexByte(input[p.offset:], '\n')
	if end < 0 {
		p.offset = len(input)
		if p.offset == maxInlineLen {
			return args, 0, ProtocolError("too big inline request")
		}
		return args, 0, ErrIncomplete
	}
	end, p.offset = p.offset+end, 0
	line := bytes.Trim(input[:end], whiteSpace)
	if isHTTP(line) {
		return args, 0, ErrHTTP
	}
	all := args
	for len(line) > 0 {
		var word []byte
		if word, line, err = cutWord(line); err != nil {
			return args, 0, err
		}
		all = append(all, word)
		line = bytes.TrimLeft(line, whiteSpace)
	}
	if err := p.reserveArgs(len(all) - len(args)); err != nil {
		return args, end + 1, err
	}
	return all, end + 1, nil
}

func isHTTP(line []byte) bool {
	first, _, _ := bytes.Cut(line, []byte(" "))
	last := line[bytes.LastIndexByte(line, ' ')+1:]
	return bytes.HasPrefix(last, []byte("HTTP/")) || bytes.EqualFold(first, []byte("host:"))
}

// cutWord removes the first word of a line and resolves its quotes.
func cutWord(line []byte) (word, rest []byte, err error) {
	i := bytes.IndexAny(line, whiteSpace+`"'`)
	if i < 0 {
		i = len(line)
	}
	word, rest = line[:i:i], line[i:]
	if len(rest) == 0 || isSpace(rest[0]) {
		return word, rest, nil
	}
	quote := rest[0]
	for rest = rest[1:]; len(rest) > 0 && rest[0] != quote; {
		c, n := unescape(rest, quote)
		word, rest = append(word, c), rest[n:]
	}
	isUnclosed := len(rest) == 0
	textFollowsQuote := len(rest) > 1 && !isSpace(rest[1])
	if isUnclosed || textFollowsQuote {
		return nil, nil, errQuotes
	}
	return word, rest[1:], nil
}

func isSpace(c byte) bool { return strings.IndexByte(whiteSpace, c) >= 0 }

// unescape returns the first character of quoted text, and the number of bytes that encode it.
func unescape(text []byte, quote byte) (c byte, n int) {
	if text[0] != '\\' || len(text) == 1 {
		return text[0], 1
	}
	if quote == '\'' && text[1] != quote { // Single quotes have no other escape
		return text[0], 1
	}
	if text[1] == 'x' && len(text) >= 4 {
		if code, err := strconv.ParseUint(string(text[2:4]), 16, 8); err == nil {
			return byte(code), 4
		}
	}
	if i := strings.IndexByte("nrtba", text[1]); i >= 0 {
		return "\n\r\t\b\a"[i], 2
	}
	return text[1], 2
}
