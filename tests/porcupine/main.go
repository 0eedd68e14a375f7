// Checks the file that a drill writes with --history, read from standard input, with Porcupine. It
// shares no code with the drill's own checker. The exit status is 1 unless every account is proven
// linearizable, and 2 if the history is empty or malformed.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// The search for one account ends undecided after this time.
const timeout = time.Minute

// parse returns the calls of each account.
func parse(input io.Reader) (map[string][]porcupine.Operation, error) {
	accounts := map[string][]porcupine.Operation{}
	decoder := json.NewDecoder(input)
	decoder.DisallowUnknownFields()
	for line := 1; ; line++ {
		c := new(call)
		err := decoder.Decode(c)
		if err == io.EOF {
			break
		} else if err == nil {
			err = c.validate()
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", line, err)
		}
		if c.Result == "unknown" {
			c.End = math.MaxInt64
		}
		entry := porcupine.Operation{Input: c, Call: c.Start, Return: c.End}
		accounts[c.Account] = append(accounts[c.Account], entry)
	}
	if len(accounts) == 0 {
		return nil, errors.New("the history is empty")
	}
	return accounts, nil
}

// check writes a report and returns the exit status.
func check(input io.Reader, report io.Writer) int {
	accounts, err := parse(input)
	if err != nil {
		fmt.Fprintln(report, "porcupine:", err)
		return 2
	}
	status, total, counts := 0, 0, map[porcupine.CheckResult]int{}
	for name, calls := range accounts {
		result := porcupine.CheckOperationsTimeout(model.ToModel(), calls, timeout)
		total += len(calls)
		counts[result]++
		if result != porcupine.Ok {
			fmt.Fprintf(report, "account %s: %s\n", name, result)
			status = 1
		}
	}
	fmt.Fprintf(report, "porcupine: %d calls; %d accounts linearizable, %d not, %d undecided\n",
		total, counts[porcupine.Ok], counts[porcupine.Illegal], counts[porcupine.Unknown])
	return status
}

func main() {
	os.Exit(check(os.Stdin, os.Stdout))
}
