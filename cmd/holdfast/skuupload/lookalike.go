// This file recognizes the names that a spreadsheet or an ERP has changed.

package skuupload

import (
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"
)

var (
	scientific = regexp.MustCompile(`^\d([.,]\d+)?[Ee]\+\d+$`)
	decimal    = regexp.MustCompile(`^\d+[.,]\d+$`)
	longNumber = regexp.MustCompile(`^(\d{15})(\d+)$`)
	// mayBeDate only saves most names the attempts to parse them.
	mayBeDate = regexp.MustCompile(`^(\d{1,4}[-/.]|[A-Za-z]{3}-?)\d[-/\d]*$`)
)

// spreadsheetDates has the layouts of names that a spreadsheet reads as a day or as a month, and
// the layouts in which it saves them.
var spreadsheetDates = []struct{ read, saved []string }{
	{
		read: []string{"1-2", "2-1", "1/2", "2/1", "2.1", "Jan2", "Jan-2", "1-2-06", "2-1-06", "2006-1-2"},
		saved: []string{
			"2-Jan", "2. Jan", "1月2日", "1/2/2006", "01/02/2006", "01/02/06", "02/01/2006", "02/01/06",
			"02.01.2006", "02.01.06", "2006/1/2", "2006-01-02",
		},
	},
	{
		read:  []string{"1-06", "1/06", "1-2006", "1/2006", "2006-1", "Jan06"},
		saved: []string{"Jan-06", "2006-01-02"},
	},
}

// lookalikes finds the names that a file lacks, but that look like one of its names. It compares
// only the names of one scope.
type lookalikes[S comparable] map[likeness[S]]string

type likeness[S comparable] struct {
	scope    S
	skeleton string
}

// watch adds a name of the file. It must precede addAbsent.
func (similar lookalikes[S]) watch(scope S, name string) {
	if name != "" {
		similar[likeness[S]{scope, skeleton(name)}] = ""
	}
}

func (similar lookalikes[S]) addAbsent(scope S, name string) {
	for _, form := range damagedForms(name) {
		key := likeness[S]{scope, form}
		if _, watched := similar[key]; watched {
			similar[key] = name
		}
	}
}

func (similar lookalikes[S]) find(scope S, name string) string {
	return similar[likeness[S]{scope, skeleton(name)}]
}

// damagedForms returns the skeletons that a name can have after a spreadsheet, which may read UTF-8
// as Windows-1252, keeps only 15 digits of a number, and converts what resembles a date.
func damagedForms(name string) []string {
	forms := []string{skeleton(name)}
	if misread, err := charmap.Windows1252.NewDecoder().String(name); err == nil && misread != name {
		forms = append(forms, skeleton(misread))
	}
	if parts := longNumber.FindStringSubmatch(forms[0]); parts != nil {
		forms = append(forms, parts[1]+strings.Repeat("0", len(parts[2])))
	}
	if mayBeDate.MatchString(name) {
		forms = append(forms, dateForms(name)...)
	}
	return forms
}

// dateForms returns the skeletons of a name that a spreadsheet has saved as a date this year.
func dateForms(name string) (forms []string) {
	for _, layouts := range spreadsheetDates {
		for _, read := range layouts.read {
			date, err := time.Parse(read, name)
			if err != nil {
				continue
			}
			if date.Year() == 0 {
				date = date.AddDate(time.Now().Year(), 0, 0)
			}
			for _, saved := range layouts.saved {
				forms = append(forms, skeleton(date.Format(saved)))
			}
		}
	}
	return forms
}

// suspicion describes how a spreadsheet seems to have changed a name, or returns "".
func suspicion(name, kind, lookalike string) string {
	switch {
	case lookalike != "":
		return fmt.Sprintf("the name looks like the %s %q, which the file lacks", kind, lookalike)
	case scientific.MatchString(name):
		return "the name looks like a long number that a spreadsheet has rounded"
	case strings.ContainsRune(name, unicode.ReplacementChar):
		return "the name has lost a character in a conversion between encodings"
	}
	return ""
}

// skeleton removes what spreadsheets and ERPs change in a name: case, the Unicode form, invisible
// characters, marks for text such as ="007", leading zeros, and the zeros that end a fraction.
func skeleton(name string) string {
	name = strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.White_Space, unicode.Cf) {
			return -1
		}
		return unicode.ToLower(r)
	}, norm.NFKC.String(name))
	if formula, ok := strings.CutPrefix(name, "="); ok {
		name = strings.Trim(formula, `"`)
	}
	name = strings.TrimPrefix(name, "'")
	if decimal.MatchString(name) {
		name = strings.TrimSuffix(strings.TrimRight(strings.ReplaceAll(name, ",", "."), "0"), ".")
	}
	return strings.TrimLeft(name, "0")
}
