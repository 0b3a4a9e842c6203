package resp

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// parseInChunks returns one line for each request or error, and the most input that was buffered.
func parseInChunks(input []byte, chunkLen int) (_ string, buffered int) {
	p := Parser{Limits: Limits{Args: 5, ArgLen: 10, RequestLen: 40}}
	var lines []string
	var buf []byte
	for chunk := range slices.Chunk(input, chunkLen) {
		buf = append(buf, chunk...)
		buffered = max(buffered, len(buf))
		for {
			args, n, err := p.Parse(buf, nil)
			if buf = buf[n:]; errors.Is(err, ErrIncomplete) {
				break
			}
			if err == nil {
				lines = append(lines, fmt.Sprintf("%q", args))
				continue
			}
			if lines = append(lines, err.Error()); errors.As(err, new(ProtocolError)) {
				return strings.Join(lines, "\n"), buffered
			}
		}
	}
	return strings.Join(lines, "\n"), buffered
}

var parserCases = map[string]string{
	"*2\r\n$3\r\nGET\r\n$2\r\n\r\n\r\n":                 `["GET" "\r\n"]`,
	"*0\r\n*-1\r\n\r\n*1\r\n$0\r\n\r\n":                 "[]\n[]\n[]\n" + `[""]`,
	` set a"b c" '\'\n' "\x41\n\q"` + "\n":              `["set" "ab c" "'\\n" "A\nq"]`,
	"*2\r\n$11\r\nFLUSHALL\r\n \r\n$1\r\nx\r\nPING\r\n": ErrArgTooLarge.Error() + "\n" + `["PING"]`,
	"*6\r\n" + strings.Repeat("$0\r\n\r\n", 6):          ErrRequestTooLarge.Error() + "\n[]",
	"*6\r\n": ErrRequestTooLarge.Error(),
	"*3\r\n" + strings.Repeat("$9\r\n123456789\r\n", 3): ErrRequestTooLarge.Error(),
	"*1\r\n$1\r\nab\r\nFLUSHALL\r\n":                    "Protocol error: the bulk length does not match the data",
	"*1\r\n$-1\r\n":                                     "Protocol error: invalid bulk length",
	"*1\r\n:1\r\n":                                      "Protocol error: expected '$', got ':'",
	"*99999999999999999999\r\n":                         "Protocol error: invalid multibulk length",
	"get \"a\"b\n":                                      errQuotes.Error(),
	"SET /k HTTP/1.1\r\nFLUSHALL\r\n":                   ErrHTTP.Error(),
	"\x16\x03\x01":                                      ErrTLS.Error(),
}

func TestParse(t *testing.T) {
	for input, want := range parserCases {
		for chunkLen := 1; chunkLen <= len(input); chunkLen++ {
			if got, _ := parseInChunks([]byte(input), chunkLen); got != want {
				t.Errorf("%q in chunks of %d: got %s, want %s", input, chunkLen, got, want)
			}
		}
	}
}

func TestRejectedRequestIsNotBuffered(t *testing.T) {
	got, buffered := parseInChunks([]byte("*1\r\n$100000\r\n"+strings.Repeat("v", 100_000)+"\r\n"), 100)
	if got != ErrArgTooLarge.Error() || buffered > 101 {
		t.Errorf("got %q with %d bytes buffered", got, buffered)
	}
}

// The result must not depend on how the input is split.
func FuzzParse(f *testing.F) {
	for input := range parserCases {
		f.Add([]byte(input), uint8(0))
	}
	f.Fuzz(func(t *testing.T, input []byte, chunkLen uint8) {
		whole, _ := parseInChunks(input, len(input)+1)
		if split, _ := parseInChunks(input, int(chunkLen)+1); split != whole {
			t.Errorf("whole:\n%s\nsplit:\n%s", whole, split)
		}
	})
}

type argBudget int

var errNoMemory = errors.New("no memory")

func (b argBudget) ReserveArgs(n int) error {
	if n > int(b) {
		return errNoMemory
	}
	return nil
}

func TestManyArgumentsAreReservedFirst(t *testing.T) {
	input := fmt.Appendf(nil, "*%d\r\n%s", ManyArgs, strings.Repeat("$1\r\nx\r\n", ManyArgs))
	for budget, want := range map[argBudget]error{ManyArgs: nil, ManyArgs - 1: errNoMemory} {
		p := Parser{Limits: Limits{Args: ManyArgs, ArgLen: 1, RequestLen: len(input)}, Memory: budget}
		args, n, err := p.Parse(input, nil)
		if !errors.Is(err, want) || n != len(input) || (cap(args) > 0) != (want == nil) {
			t.Errorf("with %d: got %d arguments in %d bytes: %v", budget, len(args), n, err)
		}
		if _, _, err := p.Parse([]byte(strings.Repeat("x ", ManyArgs)+"\n"), nil); !errors.Is(err, want) {
			t.Errorf("an inline request with %d: %v", budget, err)
		}
	}
}
