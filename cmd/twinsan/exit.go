package main

import (
	"fmt"
)

// The exit codes, part of the interface for scripts.
const (
	exitDone     = 0
	exitFailed   = 1
	exitUsage    = 2
	exitDegraded = 3 // done, and the cluster is degraded
	exitRefused  = 4 // refused for safety
)

// failure is an error with its exit code. A nil err prints nothing.
type failure struct {
	code int
	err  error
}

func (f *failure) Error() string {
	if f.err == nil {
		return ""
	}
	return f.err.Error()
}

func (f *failure) Unwrap() error { return f.err }

func usage(format string, args ...any) error {
	return &failure{exitUsage, fmt.Errorf(format, args...)}
}

func refuse(format string, args ...any) error {
	return &failure{exitRefused, fmt.Errorf(format, args...)}
}
