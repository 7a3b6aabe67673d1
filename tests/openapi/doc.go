// Package openapi tests with a client that was generated from the description of REST that nodes serve.
// "make gen" makes the client.
package openapi

//go:generate go -C gen build -buildvcs=false -o ../../../bin/openapi-client .
//go:generate ../../bin/openapi-client
