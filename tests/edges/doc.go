// Package edges holds the tests of the house: which package of the project may
// import which, and how large and tangled a package may be inside. It has no code of its own.
package edges
