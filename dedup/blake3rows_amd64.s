#include "textflag.h"

// Each vector has one row of the state's four, for each of four lanes: a lane is a quarter of the vector.
#define A Z0
#define B Z1
#define C Z2
#define D Z3

// HALF is half of a round's mixing for all columns (or diagonals) at once.
#define HALF(m, r, s) \
	VPADDD m, A, A; VPADDD B, A, A; VPXORD A, D, D; VPRORD r, D, D; \
	VPADDD D, C, C; VPXORD C, B, B; VPRORD s, B, B

// MIX mixes in eight words of each lane's message (Z4 to Z7). The vector at this place of the schedule picks them
// from two lanes at a time.
#define MIX(at) \
	VMOVDQU32 (at)(R11), Z8; VMOVDQA32 Z8, Z9; \
	VPERMI2D Z5, Z4, Z8; VPERMI2D Z7, Z6, Z9; \
	VSHUFI32X4 $0x44, Z9, Z8, Z10; VSHUFI32X4 $0xee, Z9, Z8, Z11; \
	HALF(Z10, $16, $12); HALF(Z11, $8, $7)

// ROUND mixes the columns, turns the rows so that diagonals become columns, mixes these, and turns the rows back. B
// is computed last, so it is the row that stays.
#define ROUND(n) \
	MIX(128*n); \
	VPSHUFD $0x93, A, A; VPSHUFD $0x4e, D, D; VPSHUFD $0x39, C, C; \
	MIX(128*n+64); \
	VPSHUFD $0x39, A, A; VPSHUFD $0x4e, D, D; VPSHUFD $0x93, C, C

DATA constants<>+0(SB)/4, $0x6A09E667
DATA constants<>+4(SB)/4, $0xBB67AE85
DATA constants<>+8(SB)/4, $0x3C6EF372
DATA constants<>+12(SB)/4, $0xA54FF53A
GLOBL constants<>(SB), RODATA|NOPTR, $16

// func compress4(in **byte, key *[8]uint32, counters *uint32, blocks int, flags, first, last uint32, out *[32]byte, schedule *[7][2][16]uint32)
TEXT ·compress4(SB), NOSPLIT, $0-64
	MOVQ in+0(FP), SI
	MOVQ key+8(FP), DI
	MOVQ counters+16(FP), R10
	MOVQ blocks+24(FP), CX
	MOVL flags+32(FP), AX
	MOVL first+36(FP), BX
	MOVL last+40(FP), DX
	MOVQ schedule+56(FP), R11
	XORQ R9, R9
	ORL  AX, BX                    // flags of the first message

	VBROADCASTI32X4 0(DI), A
	VBROADCASTI32X4 16(DI), B

	// Z12 is the last row without its flags: counter, 0, length.
	MOVL $0x1111, R8
	KMOVW R8, K1
	VPEXPANDD.Z (R10), K1, Z12
	KSHIFTLW $2, K1, K1
	MOVL $64, R8
	VPBROADCASTD R8, K1, Z12
	KSHIFTLW $1, K1, K1

next:
	CMPQ CX, $1
	JNE  more
	ORL  DX, BX                    // and of the last one, which may be the same

more:
	MOVQ 0(SI), R8
	VMOVDQU32 (R8)(R9*1), Z4
	MOVQ 8(SI), R8
	VMOVDQU32 (R8)(R9*1), Z5
	MOVQ 16(SI), R8
	VMOVDQU32 (R8)(R9*1), Z6
	MOVQ 24(SI), R8
	VMOVDQU32 (R8)(R9*1), Z7
	VBROADCASTI32X4 constants<>(SB), C
	VMOVDQA32 Z12, D
	VPBROADCASTD BX, K1, D

	ROUND(0); ROUND(1); ROUND(2); ROUND(3); ROUND(4); ROUND(5); ROUND(6)

	VPXORD C, A, A
	VPXORD D, B, B

	ADDQ $64, R9
	MOVL AX, BX
	DECQ CX
	JNZ  next

	MOVQ out+48(FP), DI
	VSHUFI32X4 $0x44, B, A, Z4
	VSHUFI32X4 $0xee, B, A, Z5
	VSHUFI32X4 $0xd8, Z4, Z4, Z4
	VSHUFI32X4 $0xd8, Z5, Z5, Z5
	VMOVDQU32 Z4, 0(DI)
	VMOVDQU32 Z5, 64(DI)
	VZEROUPPER
	RET
