// Package format formats the numbers in the output of the benchmarks, the demo and holdfast top.
package format

import (
	"cmp"
	"fmt"
	"math"
)

// When returns text if the condition holds, and otherwise "".
func When(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}

// PassOrFail names the result of a check.
func PassOrFail(passed bool) string { return cmp.Or(When(passed, "PASS"), "FAIL") }

// Plural returns a count with its noun, such as "3 nodes".
func Plural(n int, noun string) string { return Commas(n) + " " + noun + When(n != 1, "s") }

// Commas separates thousands.
func Commas[T int | int64 | uint64](n T) string {
	text := fmt.Sprint(n)
	for i := len(text) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Number prints at least three significant digits.
func Number(x float64) string {
	switch {
	case math.IsInf(x, 0):
		return "-"
	case x < 100:
		return fmt.Sprintf("%.3g", x)
	}
	return Commas(int64(math.Round(x)))
}

// MS formats milliseconds in a suitable unit. Zero means that nothing was measured.
func MS(ms float64) string {
	switch {
	case ms <= 0:
		return "-"
	case ms < 1:
		return fmt.Sprintf("%.0fus", 1000*ms)
	case ms < 1000:
		return Number(ms) + "ms"
	}
	return fmt.Sprintf("%.2fs", ms/1000)
}

// Goal describes a lower limit and whether it was met. Zero means that there is none.
func Goal(goal float64, met bool) string {
	if goal == 0 {
		return "none"
	}
	return ">= " + Number(goal) + ", " + cmp.Or(When(met, "met"), "missed")
}
