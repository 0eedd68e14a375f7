package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestSequentialHistories(t *testing.T) {
	write := func(result string, operations ...string) string {
		return fmt.Sprintf(`"result": %q, "operations": [%s]`, result, strings.Join(operations, ","))
	}
	read := func(balance int, volumes string) string {
		return fmt.Sprintf(`"result": "read", "balance": %d, "volumes": {%s}`, balance, volumes)
	}
	reserve := `{"type": "reserve", "amount": 5}`
	create := `{"type": "create", "volume": 1, "size": 3}`
	for name, test := range map[string]struct {
		status int
		calls  []string
	}{
		"kept":             {0, []string{write("accepted", reserve, create), read(2, `"1": 3`)}},
		"never applied":    {0, []string{write("unknown", reserve), read(0, "")}},
		"applied late":     {0, []string{write("unknown", reserve), read(0, ""), read(5, "")}},
		"rightly refused":  {0, []string{write("refused", create), read(0, "")}},
		"lost":             {1, []string{write("accepted", reserve), read(0, "")}},
		"lost volume":      {1, []string{write("accepted", reserve, create), read(2, "")}},
		"seen, then lost":  {1, []string{write("unknown", reserve), read(5, ""), read(0, "")}},
		"applied twice":    {1, []string{write("unknown", reserve), read(10, "")}},
		"applied in part":  {1, []string{write("unknown", reserve, create), read(5, "")}},
		"wrongly refused":  {1, []string{write("refused", reserve, create)}},
		"wrongly accepted": {1, []string{write("accepted", create)}},
		"empty":            {2, nil},
		"invalid type":     {2, []string{write("accepted", `{"type": "launch"}`)}},
	} {
		var history, report strings.Builder
		for at, fields := range test.calls {
			fmt.Fprintf(&history, `{"start_ns": %d, "end_ns": %d, %s}`, 2*at, 2*at+1, fields)
		}
		if status := check(strings.NewReader(history.String()), &report); status != test.status {
			t.Errorf("%s: status %d, expected %d: %s", name, status, test.status, &report)
		}
	}
}
