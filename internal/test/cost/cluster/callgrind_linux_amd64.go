package main

// The client requests of callgrind, from valgrind/callgrind.h.
const (
	callgrindBase        = 'C'<<24 | 'T'<<16
	zeroStats            = callgrindBase + 1
	startInstrumentation = callgrindBase + 4
	stopInstrumentation  = callgrindBase + 5
)

//go:noescape
func clientRequest(args *[6]uintptr)

// notifyCallgrind sends a request to callgrind. It does nothing in a process that runs without it.
func notifyCallgrind(request uintptr) { clientRequest(&[6]uintptr{request}) }
