#include "textflag.h"
#include "blake3_amd64.h"
#include "blake3avx2_amd64.h"

// Each half of a vector has one word of the state, for each of four lanes. The rows of the state are A to D. A0 has
// the columns 0 and 2 of its row, and A1 the columns 1 and 3.
#define A0 Y0
#define A1 Y1
#define B0 Y2
#define B1 Y3
#define C0 Y4
#define C1 Y5
#define D0 Y6
#define D1 Y7

// The message stands in scratch, 16 bytes for one word of all lanes.
#define M0 0(R11)
#define M1 32(R11)
#define M2 64(R11)
#define M3 96(R11)
#define M4 16(R11)
#define M5 48(R11)
#define M6 80(R11)
#define M7 112(R11)
#define M8 128(R11)
#define M9 160(R11)
#define M10 192(R11)
#define M11 224(R11)
#define M12 144(R11)
#define M13 176(R11)
#define M14 208(R11)
#define M15 240(R11)

// MESSAGE reads eight words of each lane's message, from byte at on. It stores the first and the fifth of all lanes at
// m0, the second and the sixth at m1, and so on.
#define MESSAGE(at, m0, m1, m2, m3) \
	VMOVDQU at(R8)(R9*1), Y8; VMOVDQU at(R13)(R9*1), Y10; \
	VPUNPCKHDQ at(R12)(R9*1), Y8, Y9; VPUNPCKLDQ at(R12)(R9*1), Y8, Y8; \
	VPUNPCKHDQ at(SI)(R9*1), Y10, Y11; VPUNPCKLDQ at(SI)(R9*1), Y10, Y10; \
	VPUNPCKLQDQ Y10, Y8, Y12; VPUNPCKHQDQ Y10, Y8, Y8; VMOVDQU Y12, m0; VMOVDQU Y8, m1; \
	VPUNPCKLQDQ Y11, Y9, Y12; VPUNPCKHQDQ Y11, Y9, Y9; VMOVDQU Y12, m2; VMOVDQU Y9, m3

// HALF is half of a round's mixing for all columns (or diagonals). m0 to m3 go to those that cross row B in the
// columns 0 to 3.
#define HALF(a0, a1, c0, c1, m0, m1, m2, m3, bytes, right, left) \
	VMOVDQU m0, X8; VINSERTI128 $1, m2, Y8, Y8; \
	VMOVDQU m1, X9; VINSERTI128 $1, m3, Y9, Y9; \
	VPADDD Y8, a0, a0; VPADDD Y9, a1, a1; \
	VPADDD B0, a0, a0; VPADDD B1, a1, a1; \
	VPXOR a0, D0, D0; VPXOR a1, D1, D1; \
	VPSHUFB bytes, D0, D0; VPSHUFB bytes, D1, D1; \
	VPADDD D0, c0, c0; VPADDD D1, c1, c1; \
	VPXOR c0, B0, B0; VPXOR c1, B1, B1; \
	TWIST(B0, Y8, right, left); TWIST(B1, Y9, right, left)

// TURN exchanges the halves of four vectors, so that diagonals become columns, or back. B is computed last, so it is
// the row that stays.
#define TURN \
	VPERM2I128 $1, A1, A1, A1; VPERM2I128 $1, D0, D0, D0; VPERM2I128 $1, D1, D1, D1; VPERM2I128 $1, C0, C0, C0

#define ROUND(m0, m1, m2, m3, m4, m5, m6, m7, m8, m9, m10, m11, m12, m13, m14, m15) \
	HALF(A0, A1, C0, C1, m0, m2, m4, m6, Y13, $12, $20); \
	HALF(A0, A1, C0, C1, m1, m3, m5, m7, Y14, $7, $25); \
	TURN; \
	HALF(A1, A0, C1, C0, m14, m8, m10, m12, Y13, $12, $20); \
	HALF(A1, A0, C1, C0, m15, m9, m11, m13, Y14, $7, $25); \
	TURN

// SPREAD fills the halves of a vector with two words.
#define SPREAD(low, high, to) \
	VPBROADCASTD low, to; VPBROADCASTD high, Y8; VPBLENDD $0xf0, Y8, to, to

// RESULTS stores the results of two lanes. words is the instruction that picks them.
#define RESULTS(words, at) \
	words A1, A0, Y8; words B1, B0, Y9; \
	VPUNPCKLQDQ Y9, Y8, Y10; VPERMQ $0xd8, Y10, Y10; VMOVDQU Y10, (at)(DI); \
	VPUNPCKHQDQ Y9, Y8, Y10; VPERMQ $0xd8, Y10, Y10; VMOVDQU Y10, (at+32)(DI)

// func compressPairs(in **byte, key *[8]uint32, counters *uint32, blocks int, flags, first, last uint32, out *[32]byte, scratch *[17][8]uint32)
TEXT ·compressPairs(SB), NOSPLIT, $0-64
	MOVQ in+0(FP), SI
	MOVQ key+8(FP), DI
	MOVQ counters+16(FP), R10
	MOVQ blocks+24(FP), CX
	MOVL flags+32(FP), AX
	MOVL first+36(FP), BX
	MOVL last+40(FP), DX
	MOVQ scratch+56(FP), R11
	XORQ R9, R9
	ORL  AX, BX                   // flags of the first message

	MOVQ 0(SI), R8
	MOVQ 8(SI), R12
	MOVQ 16(SI), R13
	MOVQ 24(SI), SI
	VMOVDQU right16<>(SB), Y13
	VMOVDQU right8<>(SB), Y14
	SPREAD(0(DI), 8(DI), A0)
	SPREAD(4(DI), 12(DI), A1)
	SPREAD(16(DI), 24(DI), B0)
	SPREAD(20(DI), 28(DI), B1)

next:
	CMPQ CX, $1
	JNE  more
	ORL  DX, BX                   // and of the last one, which may be the same

more:
	MESSAGE(0, M0, M1, M2, M3)
	MESSAGE(32, M8, M9, M10, M11)

	SPREAD(begin<>+0(SB), begin<>+8(SB), C0)
	SPREAD(begin<>+4(SB), begin<>+12(SB), C1)
	VPBROADCASTD begin<>+16(SB), D0
	VINSERTI128 $0, (R10), D0, D0 // counters, length
	VMOVD BX, X8
	VPBROADCASTD X8, Y8
	VPERM2I128 $0x08, Y8, Y8, D1  // 0, flags

	ROUNDS

	VPXOR C0, A0, A0
	VPXOR C1, A1, A1
	VPXOR D0, B0, B0
	VPXOR D1, B1, B1

	ADDQ $64, R9
	MOVL AX, BX
	DECQ CX
	JNZ  next

	MOVQ out+48(FP), DI
	RESULTS(VPUNPCKLDQ, 0)
	RESULTS(VPUNPCKHDQ, 64)
	VZEROUPPER
	RET
