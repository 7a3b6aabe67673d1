#include "textflag.h"

// FOLD moves the vector sum on by the factors in Z4, and adds the vector that stands there.
#define FOLD(there, sum) \
	VPCLMULQDQ $0x00, Z4, sum, Z5; \
	VPCLMULQDQ $0x11, Z4, sum, sum; \
	VPTERNLOGD $0x96, there, Z5, sum

// func foldVectors(state uint32, p *byte, n int, factors *[2][2]uint64) uint32
TEXT ·foldVectors(SB), NOSPLIT, $64-36
	MOVL state+0(FP), AX
	MOVQ p+8(FP), SI
	MOVQ n+16(FP), CX
	MOVQ factors+24(FP), DX
	VMOVD AX, X0
	VPXORD (SI), Z0, Z0
	VMOVDQU32 64(SI), Z1
	VMOVDQU32 128(SI), Z2
	VMOVDQU32 192(SI), Z3
	VBROADCASTI32X4 (DX), Z4
	JMP next4

four:
	FOLD((SI), Z0)
	FOLD(64(SI), Z1)
	FOLD(128(SI), Z2)
	FOLD(192(SI), Z3)

next4:
	ADDQ $256, SI
	SUBQ $256, CX
	CMPQ CX, $256
	JAE four

	VBROADCASTI32X4 16(DX), Z4
	FOLD(Z1, Z0)
	FOLD(Z2, Z0)
	FOLD(Z3, Z0)
	JMP next1

one:
	FOLD((SI), Z0)
	ADDQ $64, SI

next1:
	SUBQ $64, CX
	JAE one

	VMOVDQU32 Z0, (SP)
	VZEROUPPER
	XORL AX, AX
	CRC32Q (SP), AX
	CRC32Q 8(SP), AX
	CRC32Q 16(SP), AX
	CRC32Q 24(SP), AX
	CRC32Q 32(SP), AX
	CRC32Q 40(SP), AX
	CRC32Q 48(SP), AX
	CRC32Q 56(SP), AX
	MOVL AX, ret+32(FP)
	RET
