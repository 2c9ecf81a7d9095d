package skucsv

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"
	"unicode/utf16"

	"holdfast/client"
	"holdfast/stock"
)

// parse returns the format, then one line per item, then one line per remark.
func parse(t *testing.T, text string, opts Options) []string {
	t.Helper()
	f, err := Parse(strings.NewReader(text), opts)
	if err != nil {
		t.Fatal(err)
	}
	lines := []string{f.Format}
	for _, item := range f.Items {
		lines = append(lines, fmt.Sprintf("%d %s", item.Row, jsonOf(t, f, item)))
	}
	for _, r := range f.Remarks {
		lines = append(lines, fmt.Sprintf("%d %q %s", r.Row, r.SKU, r.Reason))
	}
	return lines
}

func jsonOf(t *testing.T, f *File, item Item) []byte {
	t.Helper()
	text, err := f.JSON(item)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func inUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

var formatCases = map[string]struct {
	text string
	want []string
}{
	"holdfast": {
		"on_hand,sku,sold_seen,max_qty,queue,opens_at\n5,a,9,,,\n,b,,2,TRUE,2030-01-31T11:00:00+01:00\n1,'c ,,,,null\n",
		[]string{"holdfast", `2 {"sku":"a","stock":5}`, `3 {"max_qty":2,"opens_at":"2030-01-31T10:00:00Z","queue":true,"sku":"b"}`,
			`4 {"opens_at":null,"sku":"'c ","stock":1}`},
	},
	"shopify": {
		"Body (HTML),Variant SKU,Variant Inventory Tracker,Variant Inventory Qty\n" +
			"\"<p class=\"\"x\"\">one,\r\ntwo</p>\",'007,shopify,5\nimage,,,\n,,shopify,2\n,007,shopify,6\n,gift,,0\n,owed,shopify,-3\n",
		[]string{"shopify", `7 {"sku":"owed","stock":0}`,
			`2 "007" duplicate`, `4 "" no_sku`, `5 "007" duplicate`, `6 "gift" untracked`, `7 "owed" negative`},
	},
	"newer shopify": {
		"Title,SKU,Inventory tracker,Inventory quantity\nA,'a,shopify,1\nB,b,,1\n",
		[]string{"shopify", `2 {"sku":"a","stock":1}`, `3 "b" untracked`},
	},
	"shopify without a tracker column": {"SKU,Inventory quantity\na,1\n", []string{"shopify", `2 {"sku":"a","stock":1}`}},
	"woocommerce": {
		"ID,SKU,\"In stock?\",Stock,mode\n1,a,1,4,x\n2,b,1,,\n3,c,1,parent,\n4,d,0,'-2,\n5,,1,,\n",
		[]string{"woocommerce", `2 {"sku":"a","stock":4}`, `5 {"sku":"d","stock":0}`, `3 "b" untracked`, `4 "c" parent_stock`, `5 "d" negative`, `6 "id:5" untracked`},
	},
	"an invalid row is still a duplicate": {"sku,on_hand\na,x\na,1\n", []string{"holdfast", `2 "a" invalid_value`, `3 "a" duplicate`}},
	"blank rows":                          {"sku,on_hand\n,\n \n\n ,1\n", []string{"holdfast", `4 "" no_sku`}},
	"only a header":                       {"sku,on_hand", []string{"holdfast"}},
}

func TestFormats(t *testing.T) {
	t.Parallel()
	for name, c := range formatCases {
		t.Run(name, func(t *testing.T) { wantLines(t, parse(t, c.text, Options{}), c.want...) })
	}
}

func TestEncodingsAndSeparators(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"byte order mark before a quote": "\ufeff\"sku\",on_hand\nmüsli,5\n",
		"a line for Excel":               "sep=;\r\nsku;on_hand\r\nmüsli;5\r\n",
		"capitals and bars":              "SKU|On_Hand\nmüsli|5\n",
		"empty columns":                  "sku;on_hand;;\nmüsli;5;;\n",
		"a mark after a blank line":      "\n \ufeffsku,on_hand\nmüsli,5\n",
		"CRLF":                           "sku,on_hand\r\nmüsli,5\r\n",
		"semicolons":                     "\"sku\";\"on_hand\"\nmüsli;5",
		"spaces":                         "sku, on_hand\nmüsli, 5 \n",
		"UTF-16 with tabs":               inUTF16(binary.LittleEndian, "\ufeffsku\ton_hand\r\nmüsli\t5\r\n"),
		"big-endian UTF-16":              inUTF16(binary.BigEndian, "\ufeffsku,on_hand\nmüsli,5\n"),
	} {
		t.Run(name, func(t *testing.T) {
			wantLines(t, parse(t, text, Options{}), "holdfast", `2 {"sku":"müsli","stock":5}`)
		})
	}
}

func TestQuantities(t *testing.T) {
	t.Parallel()
	for _, five := range []string{"5", "+5", "005", "5.0", "5,00", "5.0000"} {
		wantLines(t, parse(t, "sku;on_hand\na;"+five, Options{}), "holdfast", `2 {"sku":"a","stock":5}`)
	}
	for _, bad := range []string{"1,000", "1.000", "1 000", "5.5", "5.", "1e3", "0x10", "many", "9007199254740992", "99999999999999999999"} {
		wantLines(t, parse(t, "sku;on_hand\na;"+bad, Options{}), "holdfast", `2 "a" invalid_value`)
	}
}

func TestBadCellSkipsOnlyItsRow(t *testing.T) {
	t.Parallel()
	for row, want := range map[string]string{
		"\"a\nb\",1,,,,":                     "the name contains a control character",
		"..,1,,,,":                           "the name must not be . or ..",
		strings.Repeat("a", 129) + ",-1,,,,": "the name is longer than 128 bytes",
		"a,1,fast,,,":                        `mode must be hold, on_order or on_payment, not "fast"`,
		"a,1,,10m,,":                         `hold_ttl_ms must be a whole number without separators, not "10m"`,
		"a,1,,,yes,":                         `queue must be true or false, not "yes"`,
		"a,1,,,,31.01.2030":                  `opens_at must be a time such as 2030-01-31T10:00:00Z, or null, not "31.01.2030"`,
	} {
		f, err := Parse(strings.NewReader("\ufeffsku,on_hand,mode,hold_ttl_ms,queue,opens_at\n"+row+"\ngood,1,,,,\n"), Options{})
		if err != nil || len(f.Items) != 1 || f.Items[0].SKU != "good" || len(f.Remarks) != 1 || f.Remarks[0].Detail != want {
			t.Errorf("%q: got %+v, %v; want %s", row, f, err, want)
		}
	}
}

func TestOptionsFillOnlyEmptyCells(t *testing.T) {
	t.Parallel()
	opts := Options{Settings: map[string]any{"max_qty": 3, "hot": true}}
	wantLines(t, parse(t, "sku,on_hand,max_qty\na,1,2\nb,1,\n", opts), "holdfast",
		`2 {"hot":true,"max_qty":2,"sku":"a","stock":1}`, `3 {"hot":true,"max_qty":3,"sku":"b","stock":1}`)
}

var countedAt = time.Date(2030, 1, 31, 10, 0, 0, 1_999_999, time.UTC)

func TestCounts(t *testing.T) {
	t.Parallel()
	before, err := ParseTotals(strings.NewReader("sku,on_hand,sold_seen,returned_total\na,0,1,0\nb,0,2,1\nc,0,3,1\n"))
	if err != nil {
		t.Fatal(err)
	}
	item := func(row int, sku, numbers string) string {
		return fmt.Sprintf(`%d {"count":{%s,"counted_at":"2030-01-31T10:00:00.001Z"},"sku":%q}`, row, numbers, sku)
	}
	opts := Options{CountedAt: countedAt, Before: before, After: map[Name]Totals{{SKU: "a"}: {9, 9}, {SKU: "b"}: {9, 2}}}
	wantLines(t, parse(t, "sku,on_hand,sold_seen,returned_seen,returned_total\na,5,7,4\nb,6\nc,-1,,,1\nd,\ne,1,-1\n", opts), "holdfast",
		item(2, "a", `"on_hand":5,"sold_seen":7,"returned_seen":4`), item(3, "b", `"on_hand":6,"sold_seen":2,"returned_seen":2`),
		item(4, "c", `"on_hand":0,"sold_seen":3`), `4 "c" negative`, `5 "d" no_quantity`, `6 "e" invalid_value`)
}

func TestUnusableFiles(t *testing.T) {
	t.Parallel()
	const export = "sku,on_hand,sold_seen,returned_total\n\"two\nlines\",1,0,0\n"
	const good = "sku,on_hand,sold_seen\n\"two\nlines\",1,0\n"
	for text, want := range map[string]string{
		"":                                  "the file is empty",
		"\ufeff\r\n":                        "the file is empty",
		"PK\x03\x04\x14\x00":                "spreadsheet or a ZIP archive",
		"s\x00k\x00u\x00":                   "UTF-16 without a byte order mark",
		"SKU,Stock,Name\ra,1,A\r":           "carriage return",
		"sku,stock\na,1\n":                  `unknown header "sku", "stock"`,
		"sku,Size,on_hand\n":                "rename it to variant",
		"sku,on_hand,maxqty\n":              `unknown column "maxqty" at position 3; did you mean max_qty?`,
		"sku,on_hand,sold_seen,\na,1,0,5\n": "cell 4 has a value, but its column has no header",
		"SKU,Stock,Stock\n":                 `the column "Stock" twice`,
		"SKU,Stock\n":                       "a count needs sold_seen, and the file has no such column",
		good + "a,1,\n":                     "row 3 (line 4): a count needs sold_seen, and the cell is empty",
		good + "a\n":                        "row 3 (line 4): the header has 3 cells, but the row has 1",
		good + "a,1,000,0\n":                "row 3 (line 4): the header has 3 cells, but the row has 4",
		good + "\"a,1,0\nb,1,0\n":           `row 3 (line 4): extraneous or missing "`,
		good + "26\" wheel,1,0\n":           `row 3 (line 4): bare "`,
	} {
		if f, err := Parse(strings.NewReader(text), Options{CountedAt: countedAt}); f != nil || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
	for text, want := range map[string]string{
		"sku,on_hand\n":               "no column sold_seen",
		export + "a,1,,0\n":           "row 3 (line 4): sold_seen must be a whole number",
		export + "a,1,1,0\na,1,2,0\n": `row 4 (line 5): the SKU "a" is repeated`,
	} {
		if _, err := ParseTotals(strings.NewReader(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("as sold_seen, %q: got %v, want %s", text, err, want)
		}
	}
}

func TestReadErrorIsNotTheEndOfTheFile(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken disk")
	for _, blankLines := range []int{0, 2 * maxHeaderBytes} {
		text := strings.NewReader("sku,on_hand\na,1\n" + strings.Repeat("\n", blankLines))
		if _, err := Parse(io.MultiReader(text, iotest.ErrReader(broken)), Options{}); !errors.Is(err, broken) {
			t.Errorf("after %d blank lines: %v", blankLines, err)
		}
	}
}

func TestLimits(t *testing.T) {
	t.Parallel()
	const text = "sku,on_hand\na,1\nb,1\n"
	for l, want := range map[limits]string{
		{20, 20, 3}: "<nil>",
		{20, 5, 3}:  "row 1 has more than 5 bytes; is a closing quote missing?",
		{19, 20, 3}: "the file has more than 19 bytes; split it",
		{20, 20, 2}: "the file has more than 2 rows; split it",
	} {
		table, err := openTable(strings.NewReader(text), l, Options{})
		if err == nil {
			err = table.eachRow(func() error { return nil })
		}
		if fmt.Sprint(err) != want {
			t.Errorf("%+v: %v", l, err)
		}
	}
}

func TestExport(t *testing.T) {
	t.Parallel()
	var e Export
	for _, sku := range []string{
		`{"sku":"a,\"b\"","available":3,"held":2,"sold":1,"sold_total":4,"hot":true,"hold_ttl_ms":5,"max_hold_ms":5,"opens_at":null}`,
		`{"sku":"b","held":5,"shortfall":2,"hold_ttl_ms":5,"max_hold_ms":31536000000}`,
		`{"sku":"c","held":1,"shortfall":2}`,
	} {
		if err := e.Add(json.RawMessage(sku)); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	if err := e.WriteCSV(&out); err != nil {
		t.Fatal(err)
	}
	wantLines(t, parse(t, out.String(), Options{}), "holdfast", `2 {"hold_ttl_ms":5,"sku":"a,\"b\"","stock":5}`,
		`3 {"hold_ttl_ms":5,"max_hold_ms":31536000000,"sku":"b","stock":3}`, `4 {"sku":"c","stock":0}`)
	if seen := e.Objects()[0]["sold_seen"]; seen != int64(4) {
		t.Errorf("sold_seen is %v", seen)
	}
}

func TestExportOmitsDerivedTimes(t *testing.T) {
	t.Parallel()
	const at = `"2030-01-31T10:00:00Z"`
	var e Export
	for _, sku := range []string{
		`{"sku":"a","window_ms":5,"draw_at":` + at + `,"waves":[{"name":"x","opens_at":` + at + `,"after_ms":0,"cap":0,"incentive":0}]}`,
		`{"sku":"b","draw_at":` + at + `,"public_source":" a, b","waves":[{"name":"x","opens_at":` + at + `,"cap":2},` +
			`{"name":"y","opens_at":` + at + `,"after_ms":3600001,"incentive":1000000000000000}]}`,
	} {
		if err := e.Add(json.RawMessage(sku)); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	if err := e.WriteCSV(&out); err != nil {
		t.Fatal(err)
	}
	wantLines(t, parse(t, out.String(), Options{}), "holdfast", `2 {"sku":"a","stock":0,"waves":[{"name":"x","after_ms":0}],"window_ms":5}`,
		`3 {"draw_at":`+at+`,"public_source":" a, b","sku":"b","stock":0,"waves":[{"name":"x","opens_at":`+at+`,"cap":2},`+
			`{"name":"y","after_ms":3600001,"incentive":1000000000000000}]}`)
}

func TestMistakesInWaves(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		" ":        "the value is empty",
		"far":      `unknown key "far"`,
		"after=1s": "name is missing",
		"name=a":   "exactly one of after and opens-at",
		"name=a,after=1s,opens_at=2030-01-31T10:00:00Z": "exactly one of after and opens-at",
		"name=a,after=1s,name=b,after=2s":               "name is repeated",
		"name=a,after=10":                               "after must be a duration",
		"name=a,after=-1s":                              "after must be a duration",
		"name=a,after=1.5ms":                            "after must be a duration",
		"name=a,opens-at=noon":                          "opens-at must be a time",
		"name=a,after=1s,cap=0":                         "cap must be at least 1",
		"name=a,after=1s,cap=":                          "cap must be a whole number",
		"name=a,after=1s name=b,after=1s,incentive=-1":  `"name=b,after=1s,incentive=-1": incentive must not be negative`,
	} {
		if waves, err := ParseWaves(text); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, %v; want %s", text, waves, err, want)
		}
	}
}

// Whatever the input, the items can be sent, and their names and stock survive an export.
func FuzzParse(f *testing.F) {
	for _, c := range formatCases {
		f.Add(c.text)
	}
	for _, c := range shopCases {
		f.Add(c.text)
	}
	f.Add(inUTF16(binary.LittleEndian, "\ufeffsku\ton_hand\r\na\t5.0\r\n"))
	f.Fuzz(func(t *testing.T, text string) {
		file, err := Parse(strings.NewReader(text), Options{Duplicates: "sum", Locations: []string{allLocations}})
		if err != nil {
			return
		}
		var export Export
		want := []string{"holdfast"}
		for i, item := range file.Items {
			var sent struct {
				SKU      string
				Stock    int64
				Variants []client.Variant
			}
			err := json.Unmarshal(jsonOf(t, file, item), &sent)
			if err != nil || sent.SKU != item.SKU || stock.CheckSKU(sent.SKU) != "" || sent.Stock < 0 || sent.Stock > stock.MaxStock {
				t.Fatalf("row %d: %s: %v", item.Row, jsonOf(t, file, item), err)
			}
			if slices.ContainsFunc(file.Remarks, func(r Remark) bool { return r.Row == item.Row && r.Skipped() }) {
				t.Fatalf("row %d is both sent and skipped", item.Row)
			}
			name, _ := json.Marshal(sent.SKU) // a string always has a JSON form
			exported := Item{Name: item.Name, Group: item.Group, Units: &sent.Stock, settings: "{}"}
			for j, v := range sent.Variants {
				sent.Variants[j].Available = v.Stock
				exported.Units = &v.Stock
			}
			if err := export.Add(fmt.Appendf(nil, `{"sku":%s,"available":%d}`, name, sent.Stock), sent.Variants...); err != nil {
				t.Fatal(err)
			}
			want = append(want, fmt.Sprintf("%d %s", i+2, jsonOf(t, file, exported)))
		}
		var out bytes.Buffer
		if err := export.WriteCSV(&out); err != nil {
			t.Fatal(err)
		}
		wantLines(t, parse(t, out.String(), Options{}), want...)
	})
}
