package main

import (
	"bufio"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestResponsesAreVerified(t *testing.T) {
	get, set := request{key: 7}, request{key: 7, isSet: true}
	errFatal := errors.New("any other error")
	for _, c := range []struct {
		protocol protocol
		request  request
		response string
		want     error
	}{
		{memcachedText{}, set, "STORED\r\n", nil},
		{memcachedText{}, set, "SERVER_ERROR out of memory\r\n", errRejected},
		{memcachedText{}, get, "END\r\n", errMiss},
		{memcachedText{}, get, "VALUE k 0 1000\r\n" + string(valueOf(7)) + "\r\nEND\r\n", nil},
		{memcachedText{}, get, "VALUE k 0 1000\r\n" + string(valueOf(8)) + "\r\nEND\r\n", errFatal},
		{memcachedText{}, get, "STORED\r\n", errFatal},
		{resp{}, set, "+OK\r\n", nil},
		{resp{}, set, "-ERR disk is full\r\n", errRejected},
		{resp{}, get, "$-1\r\n", errMiss},
		{resp{}, get, "$1000\r\n" + string(valueOf(7)) + "\r\n", nil},
		{resp{}, get, "$1000\r\n" + string(valueOf(8)) + "\r\n", errFatal},
	} {
		got := c.protocol.readResponse(bufio.NewReader(strings.NewReader(c.response)), c.request)
		if got != nil && !errors.Is(got, errMiss) && !errors.Is(got, errRejected) {
			got = errFatal
		}
		if !errors.Is(got, c.want) {
			t.Errorf("%T, response %.20q: got %v, want %v", c.protocol, c.response, got, c.want)
		}
	}
}

func TestFillSetsEachKeyOnce(t *testing.T) {
	var keys []int
	next := fillKeys(3, 13, noTTL)
	for requests := next(nil); len(requests) > 0; requests = next(nil) {
		for _, r := range requests {
			keys = append(keys, r.key)
		}
	}
	if want := []int{3, 4, 5, 6, 7, 8, 9, 10, 11, 12}; !slices.Equal(keys, want) {
		t.Errorf("got keys %v, want %v", keys, want)
	}
}

func TestKeyStreamCountsLiveKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKeyStream(settings{rate: 10, duration: 20 * time.Second, minTTL: 5 * time.Second, maxTTL: 5 * time.Second})
		written := 0
		for len(k.nextRequests(nil)) > 0 {
			written++
		}
		if live, later := k.countLive(19*time.Second), k.countLive(time.Minute); written != 200 || live != 50 || later != 0 {
			t.Errorf("wrote %d keys, of which %d live at the end and %d later; want 200, 50 and 0", written, live, later)
		}
	})
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{"", "compare", "shrink --unkai u", "grow --unkai u --gb 1", "expire --unkai u --nodes 2", "expire --unkai u --duration 1m"} {
		if _, err := parseFlags(strings.Fields(args)); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
	if s, err := parseFlags([]string{"expire", "--unkai", "u"}); err != nil || s.rate != 5000 {
		t.Errorf("got %+v, %v", s, err)
	}
}
