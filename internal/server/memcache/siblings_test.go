package memcache

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/server/frontend"
)

// If any part of the block is invalid, nothing is stored.
func TestSiblingsBlockIsValidated(t *testing.T) {
	c := startServer(t, func(c *frontend.Config) { c.MaxValueLen = 1000 }).dial(t)
	ms := func(flags, block string) string {
		return fmt.Sprintf("ms k %d %s\r\n%s\r\n", len(block), flags, block)
	}
	for _, x := range []struct{ request, reply string }{
		{ms("V", ""), badSiblings},
		{ms("V", "1 0 0\r\na"), badSiblings},
		{ms("V", "1 0\r\na\r\n"), badSiblings},
		{ms("V", "2 0 0\r\na\r\n"), badSiblings},
		{ms("V", "18446744073709551615 0 0\r\na\r\n"), badSiblings},
		{ms("V", "1 4294967296 0\r\na\r\n"), badSiblings},
		{ms("V", "1 0 0\r\na\r\nx"), badSiblings},
		{ms("V", strings.Repeat("0 0 0\r\n\r\n", 257)), badSiblings},
		{ms("V", "1001 0 0\r\n"+strings.Repeat("v", 1001)+"\r\n"), tooLarge},
		{"mg k V\r\n", badFlag},
		{"mg k v\r\n", "EN"},
		{ms("V", strings.Repeat("6 7 0\r\na\r\nb\r\n\r\n", 256)), "HD V1"}, // mapHandler keeps only one value
		{"mg k v f\r\n", "VA 6 f7\r\na\r\nb\r\n"},
	} {
		c.send(x.request)
		c.want(x.reply + "\r\n")
	}
}

// Appended or prepended data must carry no index terms, which would end up inside the value.
func TestAppendWithSiblingsFlagDropsTerms(t *testing.T) {
	c := startServer(t, nil).dial(t)
	block := "6 0 0 3\r\na=1new\r\n"
	for _, x := range []struct{ request, reply string }{
		{"ms k 3\r\nold\r\n", "HD"},
		{fmt.Sprintf("ms k %d V MA\r\n%s\r\n", len(block), block), "HD V1"},
		{fmt.Sprintf("ms k %d V MP\r\n%s\r\n", len(block), block), "HD V1"},
		{"mg k v\r\n", "VA 9\r\nnewoldnew"},
	} {
		c.send(x.request)
		c.want(x.reply + "\r\n")
	}
}

// A key that is not a valid text token can be sent in base64, even if the encoding exceeds the key
// limit.
func TestLongKeysInBase64(t *testing.T) {
	c := startServer(t, nil).dial(t)
	long := strings.Repeat("IGEg", 83) + "IA==" // 250 bytes
	for _, x := range []struct{ request, reply string }{
		{"ms " + long + " 1 b\r\nv\r\n", "HD"},
		{"mg " + long + " b v\r\n", "VA 1\r\nv"},
		{"me " + long + " b\r\n", "ME " + long + " exp=-1 la=0 cas=1 fetch=no cls=1 size=251"},
		{"md " + long + " b\r\n", "HD"},
		{"mg " + long + " v\r\n", badFormat},
		{"mg " + strings.Repeat("IGEg", 84) + " b v\r\n", badMetaKey},
		{"ms " + strings.Repeat("IGEg", 85) + " 1 b\r\nv\r\n", badFormat},
		{"mn\r\n", "MN"},
	} {
		c.send(x.request)
		c.want(x.reply + "\r\n")
	}
}
