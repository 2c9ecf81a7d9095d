// This file parses the numbers and settings in cells.

package skucsv

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"holdfast/stock"
)

// wholeNumber allows a fraction of zeros, because spreadsheets and ERPs write 5 as 5,0 or 5.0000.
// It excludes three zeros, because 1.000 is a thousand in many countries.
var wholeNumber = regexp.MustCompile(`^([+-]?\d+)(?:[.,](?:0{1,2}|0{4,}))?$`)

func parseInteger(column, text string) (int64, error) {
	match := wholeNumber.FindStringSubmatch(text)
	if match == nil {
		return 0, fmt.Errorf("%s must be a whole number without separators, not %.40q", column, text)
	}
	n, err := strconv.ParseInt(match[1], 10, 64)
	if err != nil || n > stock.MaxStock || n < -stock.MaxStock {
		return 0, fmt.Errorf("%s is out of range: %.40q", column, text)
	}
	return n, nil
}

func parseUnits(column, text string) (int64, error) {
	n, err := parseInteger(column, text)
	if n < 0 {
		return 0, fmt.Errorf("%s must not be negative", column)
	}
	return n, err
}

// parseSetting converts a cell to the setting's value in JSON.
func parseSetting(s *stock.SKUSetting, cell string) (any, error) {
	text := strings.TrimSpace(cell)
	invalid := func(want string) error { return fmt.Errorf("%s must be %s, not %.40q", s.Name, want, text) }
	switch s.In(new(stock.Spec)).(type) {
	case *int64, *int32:
		return parseInteger(s.Name, text)
	case *bool:
		on, err := strconv.ParseBool(text) // also accepts a spreadsheet's TRUE
		if err != nil {
			return nil, invalid("true or false")
		}
		return on, nil
	case *stock.Time:
		if text == "null" {
			return nil, nil
		}
		t, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return nil, invalid("a time such as 2030-01-31T10:00:00Z, or null")
		}
		return t.UTC().Format(time.RFC3339Nano), nil
	case *stock.Mode:
		if _, ok := stock.ParseMode(text); !ok {
			return nil, invalid("hold, on_order or on_payment")
		}
		return text, nil
	case *stock.Allocation:
		if _, ok := stock.ParseAllocation(text); !ok {
			return nil, invalid("first_come, raffle or score")
		}
		return text, nil
	case *string:
		return cell, nil // Spaces around a text are part of it.
	case *stock.Waves:
		waves, err := ParseWaves(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
		return waves, nil
	case *stock.AutoFreeze:
		limits, err := ParseAutoFreeze(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
		return limits, nil
	}
	panic("skucsv: unsupported type of setting " + s.Name)
}
