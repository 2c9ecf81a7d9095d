// This file converts between a statement's decimal numbers and minor units, without floats.

package reconcile

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"holdfast/stock"
)

// MaxDecimals is the highest number of decimals of a currency in ISO 4217.
const MaxDecimals = 4

// notations match a number by its decimal separator. The groups are sign, whole part and fraction.
var notations = map[string]*regexp.Regexp{
	"point": regexp.MustCompile(`^([+-]?)(\d+|[1-9]\d{0,2}(?:[,'’\pZ]\d{3})+)(?:\.(\d+))?$`),
	"comma": regexp.MustCompile(`^([+-]?)(\d+|[1-9]\d{0,2}(?:[.'’\pZ]\d{3})+)(?:,(\d+))?$`),
}

var nonDigits = regexp.MustCompile(`\D`)

// parseAmount returns minor units. It never rounds, and never guesses what 1,200 means.
func (f *Format) parseAmount(text string) (int64, error) {
	var parts []string
	for name, notation := range notations {
		match := notation.FindStringSubmatch(text)
		if match == nil || (f.Decimal != "" && f.Decimal != name) {
			continue
		}
		if parts != nil && parts[3] != match[3] {
			return 0, errors.New("is ambiguous; pass --decimal point or --decimal comma")
		}
		parts = match
	}
	if parts == nil {
		return 0, errors.New("is not a number such as 47.50; check --column and --decimal")
	}
	fraction := strings.TrimRight(parts[3], "0")
	if len(fraction) > f.Decimals {
		return 0, fmt.Errorf("has more than %d decimals; check --decimals", f.Decimals)
	}
	fraction += strings.Repeat("0", f.Decimals-len(fraction))
	n, err := strconv.ParseInt(parts[1]+nonDigits.ReplaceAllString(parts[2], "")+fraction, 10, 64)
	if err != nil || n > stock.MaxAmount || n < -stock.MaxAmount {
		return 0, errors.New("is too large for an amount; check --column")
	}
	return n, nil
}

// Show returns minor units as a decimal number, or "" for nil.
func (f *Format) Show(amount *int64) string {
	switch {
	case amount == nil:
		return ""
	case *amount < 0:
		return "-" + f.Show(new(-*amount))
	}
	digits := fmt.Sprintf("%0*d", f.Decimals+1, *amount)
	point := len(digits) - f.Decimals
	return strings.TrimSuffix(digits[:point]+"."+digits[point:], ".")
}

// unbounded is far above any real sum.
const unbounded = 1 << 61

// add saturates, so that no number of rows overflows a sum.
func add(a, b int64) int64 { return max(-unbounded, min(a+b, unbounded)) }
