// The words that each message begins with: four of the specification's constants, and the length.
DATA begin<>+0(SB)/4, $0x6A09E667
DATA begin<>+4(SB)/4, $0xBB67AE85
DATA begin<>+8(SB)/4, $0x3C6EF372
DATA begin<>+12(SB)/4, $0xA54FF53A
DATA begin<>+16(SB)/4, $64
GLOBL begin<>(SB), RODATA|NOPTR, $20

// TWIST rotates the words of b to the right. It overwrites t.
#define TWIST(b, t, right, left) \
	VPSRLD right, b, t; \
	VPSLLD left, b, b; \
	VPOR t, b, b

// The bytes of words that are rotated by 16 and by 8 bits to the right.
DATA right16<>+0(SB)/8, $0x0504070601000302
DATA right16<>+8(SB)/8, $0x0d0c0f0e09080b0a
DATA right16<>+16(SB)/8, $0x0504070601000302
DATA right16<>+24(SB)/8, $0x0d0c0f0e09080b0a
GLOBL right16<>(SB), RODATA|NOPTR, $32
DATA right8<>+0(SB)/8, $0x0407060500030201
DATA right8<>+8(SB)/8, $0x0c0f0e0d080b0a09
DATA right8<>+16(SB)/8, $0x0407060500030201
DATA right8<>+24(SB)/8, $0x0c0f0e0d080b0a09
GLOBL right8<>(SB), RODATA|NOPTR, $32
