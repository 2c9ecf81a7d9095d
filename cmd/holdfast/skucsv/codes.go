// This file reads a list of single-use codes.

package skucsv

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"holdfast/stock"
)

// Codes is a parsed list of single-use codes.
type Codes struct {
	// Unique has the normalised codes, in the order of the file.
	Unique []string
	// Duplicates counts the rows that repeat a code. FirstDuplicate is the first, as it is written.
	Duplicates     int
	FirstDuplicate string

	seen map[string]bool
}

// likeHeader matches a first row that would become a code which is easy to guess.
var likeHeader = regexp.MustCompile(`(?i)^\D*(code|coupon|voucher)s?$`)

// ParseCodes reads one code per line or, if column is not empty, the column with that header.
func ParseCodes(in io.Reader, encoding, column string) (*Codes, error) {
	c := &Codes{seen: make(map[string]bool)}
	at := 0
	first := func(cells []string) error {
		switch {
		case column != "":
			at = slices.IndexFunc(cells, func(header string) bool { return strings.EqualFold(header, column) })
			if at < 0 {
				return fmt.Errorf("--column: the file has no column %q, but %s", column, quoteAll(cells))
			}
			return nil
		case len(cells) > 1:
			return errors.New("the file has several columns; name that of the codes with --column HEADER")
		case likeHeader.MatchString(cells[0]):
			return fmt.Errorf("the first row looks like a header; pass --column %.60q, or add a header if it is a code", cells[0])
		}
		return c.add(cells[0])
	}
	err := ReadRows(in, encoding, first, func(cells []string) error { return c.add(cells[at]) })
	if err == nil && len(c.Unique) == 0 {
		err = errors.New("the file has no codes; check the program that wrote it")
	}
	return c, err
}

func (c *Codes) add(text string) error {
	switch code := strings.Clone(stock.NormalizeCode(text)); {
	case stock.CheckSKU(code) != "":
		return fmt.Errorf("%.60q cannot be a code: it is empty or too long, or has a character that names cannot have", text)
	case c.seen[code]:
		if c.Duplicates == 0 {
			c.FirstDuplicate = text
		}
		c.Duplicates++
	case len(c.Unique) == stock.MaxVariants:
		return fmt.Errorf("a SKU can have at most %d codes; split the file, and give each part a SKU and a promotion", stock.MaxVariants)
	default:
		c.seen[code] = true
		c.Unique = append(c.Unique, code)
	}
	return nil
}
