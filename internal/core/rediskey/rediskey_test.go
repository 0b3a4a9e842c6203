package rediskey

import (
	"bytes"
	"errors"
	"hash/maphash"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestEncode(t *testing.T) {
	long := strings.Repeat("k", 250)
	for _, test := range []struct {
		db   int
		key  string
		want string
		err  error
	}{
		{0, "a \x00", "a \x00", nil},
		{0, long, long, nil},
		{15, "@redis:1:a", "@redis:15:@redis:1:a", nil},
		{3, long, "@redis:3:" + long[:198] + "LqU7RrxMtsIsbQpU8FLMcAl6GXR5rmpB48oarUjY__k", nil},
		{0, "@redis:1:a", "", ErrReserved},
		{1, "", "", ErrEmpty},
		{16, "a", "", ErrDatabase},
	} {
		stored, err := Encode(test.db, []byte(test.key))
		if string(stored) != test.want || !errors.Is(err, test.err) {
			t.Errorf("Encode(%d, %q) = %q, %v", test.db, test.key, stored, err)
		}
		for db := 0; err == nil && db < Databases; db++ {
			name, ok := Decode(db, stored)
			again, _ := Encode(db, name)
			if ok != (db == test.db) || ok && string(again) != test.want {
				t.Errorf("Decode(%d, %q) = %q, %v", db, stored, name, ok)
			}
		}
	}
}

func TestHashFormat(t *testing.T) {
	const want = "\x01a\x02bc\x00\x00"
	if got := AppendHash(nil, Field{[]byte("a"), []byte("bc")}, Field{}); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if _, err := DecodeCollection(HashFlags, []byte(want[:4])); !errors.Is(err, ErrMalformedHash) {
		t.Errorf("truncated hash: got %v", err)
	}
}

func FuzzDecodeHash(f *testing.F) {
	f.Add([]byte("\x01a\x02bc\x00\x00"))
	f.Add([]byte("\x81\x00a\x01v")) // An overlong length
	f.Fuzz(func(t *testing.T, hash []byte) {
		fields, err := decodeHash(hash)
		c, collectionErr := DecodeCollection(HashFlags, hash)
		if !errors.Is(collectionErr, err) {
			t.Fatalf("the decoders return %v and %v", err, collectionErr)
		}
		if err != nil {
			return
		}
		for i, field := range fields {
			found := c.Find(field.Name)
			isFound := found >= 0 && found <= i && bytes.Equal(c.Member(found), field.Name)
			if !isFound || !bytes.Equal(c.Member(i), field.Name) || !bytes.Equal(c.FieldValue(i), field.Value) {
				t.Fatalf("the collection lacks field %d", i)
			}
		}
		if again, err := decodeHash(AppendHash(nil, fields...)); err != nil || !reflect.DeepEqual(again, fields) {
			t.Fatalf("got %q, %v, want %q", again, err, fields)
		}
	})
}

func TestCollectionFormat(t *testing.T) {
	if got := AppendMembers(nil, []byte("ab"), nil); string(got) != "\x02ab\x00" {
		t.Errorf("got the list %q", got)
	}
	value := AppendScored(nil, Scored{[]byte("a"), 1.5})
	if string(value) != "\x01a\x3f\xf8\x00\x00\x00\x00\x00\x00" {
		t.Errorf("got the sorted set %q", value)
	}
	for n := 1; n < len(value); n++ {
		if _, err := DecodeCollection(SortedSetFlags, value[:n]); !errors.Is(err, ErrMalformedCollection) {
			t.Errorf("%d bytes of a sorted set: got %v", n, err)
		}
	}
}

// Runs of equal lengths take a shortcut in the decoder.
func TestDecodedHashHasItsFields(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	newString := func() []byte {
		return bytes.Repeat([]byte{byte(rng.IntN(4))}, []int{1, 1, 1, 2, 2, 0, 200}[rng.IntN(7)])
	}
	for range 200 {
		fields := make([]Field, rng.IntN(30))
		for i := range fields {
			fields[i] = Field{newString(), newString()}
		}
		value := AppendHash(nil, fields...)
		c, err := DecodeCollection(HashFlags, value)
		if err != nil || c.Len() != len(fields) {
			t.Fatalf("%q has %d fields: %v", value, c.Len(), err)
		}
		indexed := c.Indexed(maphash.MakeSeed())
		for i, field := range fields {
			first := slices.IndexFunc(fields, func(f Field) bool { return bytes.Equal(f.Name, field.Name) })
			isFound := c.Find(field.Name) == first && indexed.Find(field.Name) == first
			if !isFound || !bytes.Equal(c.FieldValue(i), field.Value) {
				t.Fatalf("field %d of %q is wrong", i, value)
			}
		}
		if _, err := DecodeCollection(HashFlags, append(value, 1, 'x')); err == nil {
			t.Fatalf("%q is valid with a name that has no value", value)
		}
	}
}

// decodeHash is the reference for DecodeCollection.
func decodeHash(hash []byte) (fields []Field, err error) {
	for len(hash) > 0 {
		var field Field
		if field.Name, hash, err = cutString(hash); err == nil {
			field.Value, hash, err = cutString(hash)
		}
		if err != nil {
			return nil, err
		}
		fields = append(fields, field)
	}
	return fields, nil
}
