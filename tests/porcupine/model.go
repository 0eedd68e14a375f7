package main

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// The drill numbers the volumes of an account from 1 to this.
const maxVolume = 2

// An account is the disk reserved under one label on one agent. It starts empty.
type account struct {
	balance int64                // Reserved disk outside volumes.
	sizes   [maxVolume + 1]int64 // 0 for a volume that does not exist.
}

type operation struct {
	Type         string
	Volume       uint
	Size, Amount int64
}

// A call is one line of a history; see docs/reference/drill-details.md.
type call struct {
	Account    string
	Start      int64 `json:"start_ns"`
	End        int64 `json:"end_ns"`
	Result     string
	Operations []operation
	Balance    int64
	Volumes    map[uint]int64
}

// resize changes a volume at the expense of the balance, if it has the size that the caller stated.
func (a *account) resize(volume uint, from, to int64) bool {
	if a.sizes[volume] != from {
		return false
	}
	a.sizes[volume] = to
	return a.deposit(from - to)
}

func (a *account) deposit(amount int64) bool {
	a.balance += amount
	return a.balance >= 0
}

// Each rule applies an operation and returns whether it was valid.
var rules = map[string]func(*account, operation) bool{
	"reserve":   func(a *account, op operation) bool { return a.deposit(op.Amount) },
	"unreserve": func(a *account, op operation) bool { return a.deposit(-op.Amount) },
	"create":    func(a *account, op operation) bool { return a.resize(op.Volume, 0, op.Size) },
	"destroy":   func(a *account, op operation) bool { return a.resize(op.Volume, op.Size, 0) },
	"grow": func(a *account, op operation) bool {
		return a.resize(op.Volume, op.Size, op.Size+op.Amount)
	},
	"shrink": func(a *account, op operation) bool {
		return op.Amount < op.Size && a.resize(op.Volume, op.Size, op.Size-op.Amount)
	},
}

// validate refuses a call that the model cannot interpret.
func (c call) validate() error {
	switch c.Result {
	case "unknown":
	case "read", "accepted", "refused":
		if c.End < c.Start {
			return fmt.Errorf("it ends at %d, before its start at %d", c.End, c.Start)
		}
	default:
		return fmt.Errorf("invalid result %q", c.Result)
	}
	for _, op := range c.Operations {
		if rules[op.Type] == nil || op.Volume > maxVolume {
			return fmt.Errorf("invalid operation %+v", op)
		}
	}
	for volume := range c.Volumes {
		if volume > maxVolume {
			return fmt.Errorf("volume %d is above the limit of %d", volume, maxVolume)
		}
	}
	return nil
}

// step returns the states that may follow a call, or none if its result is impossible.
func step(state, input, _ any) []any {
	before, c := state.(account), input.(*call)
	after, isValid := before, true
	for _, op := range c.Operations {
		isValid = isValid && rules[op.Type](&after, op)
	}
	seen := account{balance: c.Balance}
	for volume, size := range c.Volumes {
		seen.sizes[volume] = size
	}
	switch {
	case c.Result == "accepted" && isValid:
		return []any{after}
	case c.Result == "unknown" && isValid:
		// Without the first state, a lost call would be tried again at every later position.
		return []any{before, after}
	case c.Result == "unknown", c.Result == "refused" && !isValid, c.Result == "read" && seen == before:
		return []any{before}
	}
	return nil
}

var model = porcupine.NondeterministicModel{
	Init:  func() []any { return []any{account{}} },
	Step:  step,
	Equal: func(a, b any) bool { return a == b },
}
