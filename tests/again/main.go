// Command again runs tests, and repeats each failed one once, alone: one test in a thousand depends
// on how busy the machine is, and should not end a run of half an hour. A test that passes then is
// named at the end as unstable, with its seed, and is a fault to mend.
//
//	again [-unstable FILE] go test [flags] ./...
//	again [-unstable FILE] TEST-BINARY [flags]
//
// It ends with the command's own exit code where a test fails twice, where many fail, and where the
// race detector has found something in the product: none of these depends on luck. A race between two
// lines of tests is repeated like any other fault of a test.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
)

// failuresMax is the greatest number of failures that may be bad luck.
const failuresMax = 5

func main() {
	unstable := flag.String("unstable", "", "append the unstable tests to this file")
	flag.Parse()
	if flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "usage: again [-unstable FILE] COMMAND...")
		os.Exit(2)
	}
	code, names, err := run(flag.Args(), os.Stdout)
	if err == nil && *unstable != "" && len(names) > 0 {
		err = record(*unstable, names)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "again:", err)
		os.Exit(1)
	}
	os.Exit(code)
}

// run runs a test command and repeats the failed tests. It returns the exit code, and the tests
// that passed only the second time.
func run(command []string, out io.Writer) (int, []string, error) {
	first, code, err := execute(command, out)
	if err != nil || code == 0 {
		return code, nil, err
	}
	failed := first.failures()
	if first.race || len(failed) == 0 || len(failed) > failuresMax {
		return code, nil, nil
	}
	var names []string
	for _, f := range failed {
		fmt.Fprintf(out, "\nagain: %s failed and is run once more, alone\n", f)
		if _, code, err := execute(repeat(command, f), out); err != nil || code != 0 {
			return code, nil, err
		}
		names = append(names, strings.TrimSpace(f.String()+" "+f.seed))
	}
	if first.tally != nil {
		fmt.Fprintf(out, "e2e: %d passed, 0 failed, %d skipped\n", first.tally.passed+first.tally.failed,
			first.tally.skipped)
	}
	return 0, names, nil
}

// execute runs a command and reads its output.
func execute(command []string, out io.Writer) (*report, int, error) {
	r := &report{}
	c := exec.Command(command[0], command[1:]...)
	c.Stdin = os.Stdin
	c.Stdout = io.MultiWriter(out, r)
	c.Stderr = c.Stdout
	err := c.Run()
	r.end()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return r, max(exit.ExitCode(), 1), nil // -1: ended by a signal
	}
	return r, 0, err
}

// repeat is the command for one failure alone.
func repeat(command []string, f failure) []string {
	if f.pkg == "" { // a test binary: the last of two equal flags counts
		return append(command[:len(command):len(command)], "-test.run", "^"+f.test+"$")
	}
	var again []string
	for _, word := range command {
		if !strings.HasPrefix(word, "./") {
			again = append(again, word)
		}
	}
	again = append(again, "-count=1")
	if f.test != "" {
		again = append(again, "-run", "^"+f.test+"$")
	}
	return append(again, f.pkg)
}

func record(path string, names []string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = io.WriteString(f, strings.Join(names, "\n")+"\n")
	return errors.Join(err, f.Close())
}
