#include "textflag.h"

// func clientRequest(args *[6]uintptr)
TEXT ·clientRequest(SB), NOSPLIT, $0-8
	MOVQ args+0(FP), AX
	XORL DX, DX

	// Valgrind recognizes this sequence. A real CPU executes it without any effect.
	ROLQ  $3, DI
	ROLQ  $13, DI
	ROLQ  $61, DI
	ROLQ  $51, DI
	XCHGQ BX, BX
	RET
