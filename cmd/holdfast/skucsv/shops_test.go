package skucsv

import (
	"encoding/binary"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"holdfast/stock"
)

// These files are made up, and have the shapes of real exports.
const (
	products = "Handle,Option1 Value,Option2 Value,Variant SKU,Variant Inventory Tracker,Variant Inventory Qty\n" +
		"tee,Red,'38,,shopify,1\ntee,,,,,\nmug,Default Title,,,shopify,2\ncap,S,,C,shopify,3\ncap,M,,C,shopify,4\ncard,,,G,,0\n"
	inventory = "Handle,Option1 Value,SKU,COO,Location,Unavailable,Committed,Available,On hand\n" +
		"lamp,Red,L,,North,1,2,5,8\nlamp,Red,L,,South,0,0,7,7\n" +
		"lamp,Blue,,,North,not stocked,not stocked,not stocked,not stocked\nlamp,Blue,,,South,0,0,1,1\n"
	edited        = "Handle,SKU,Location,Unavailable,Committed,Available,On hand\nlamp,L,North,0,0,5,2\n"
	wideInventory = "Handle,Option1 Value,SKU,HS Code,COO,North,South\nlamp,Red,L,,,5,7\nlamp,Blue,B,,,not stocked,1\n"
	variations    = "ID,Type,SKU,In stock?,Stock,Parent,Attribute 1 name\n" +
		"1,variable,tee,1,2,\n2,variation,tee-s,1,parent,tee\n3,variable,cap,1,,\n" +
		"4,\"variation, virtual\",,1,6,cap,Size\n5,simple,mug,1,,,\n6,simple,gone,0,,,"
	warehouses = "sku,on_hand\na,0\nb,1\na,48\n"
	sums       = "sku,on_hand,location\na,5,N\na,7,S\na,12,Yhteensä\n"
)

// translated returns a complete WooCommerce export whose header has no English word.
func translated(gtin string) string {
	var header []string
	for i := range 42 {
		header = append(header, fmt.Sprint("Spalte ", i))
	}
	return strings.Join(header, ",") + "\n7,simple,a," + gtin + "Vase,1,0,visible,,\"zwei\nZeilen\",,,taxable,,1,12,3,0,0,1.5\n"
}

// want has the items and then the remarks. err is a part of the error that rejects the file.
var shopCases = map[string]struct {
	text      string
	opts      Options
	want, err string
}{
	"variants without a SKU": {text: products, want: "tee:Red:38=1 mug=2 2:named 4:named 5:duplicate 6:duplicate 7:untracked"},
	"every variant": {text: products, opts: Options{Duplicates: "rename", UntrackedStock: new(int64(9))},
		want: "tee:Red:38=1 mug=2 cap:S=3 cap:M=4 G=9 2:named 4:named 5:named 6:named"},
	"products without quantities": {text: "Handle,Variant SKU\nlamp,L\n", err: "import the inventory export"},

	"locations need a choice": {text: inventory, err: `the locations "North", "South"; pass --location`},
	"all locations":           {text: inventory, opts: Options{Locations: []string{"all"}}, want: "L=12 lamp:Blue=1 4:named"},
	"one location":            {text: inventory, opts: Options{Locations: []string{"North"}}, want: "L=5 lamp:Blue=0 4:named"},
	"a misspelled location":   {text: inventory, opts: Options{Locations: []string{"North", "Sout"}}, err: `no location "Sout"`},
	"no locations":            {text: warehouses, opts: Options{Locations: []string{"North"}}, err: "--column location=HEADER"},
	"an unused location":      {text: "Handle,SKU,COO,North,South\nlamp,L,,not stocked,7\n", want: "L=7"},
	"columns need a choice":   {text: wideInventory, err: "pass --location"},
	"all columns":             {text: wideInventory, opts: Options{Locations: []string{"South", "North"}}, want: "L=12 B=1"},
	"one column":              {text: wideInventory, opts: Options{Locations: []string{"North"}}, want: "L=5 B=0"},
	"a subtotal":              {text: "sku,on_hand,location\na,5,N\na,5,\n", opts: Options{Locations: []string{"all"}}, want: "2:duplicate 3:duplicate"},
	"a named total":           {text: "sku,on_hand,location\na,5,N\na,5,Total\n", opts: Options{Locations: []string{"all"}}, err: `"Total" seems to be a sum`},
	"a row with the sum":      {text: sums, opts: Options{Locations: []string{"all"}}, err: `"Yhteensä" seems to be a sum`},
	"a column with the sum":   {text: "Handle,SKU,COO,N,S,Both\na,A,,5,7,12\n", opts: Options{Locations: []string{"all"}}, err: `"Both" seems to be a sum`},
	"named despite the sum":   {text: sums, opts: Options{Locations: []string{"N", "S", "Yhteensä"}}, want: "a=24"},
	"two equal locations":     {text: "sku,on_hand,location\na,5,N\na,5,S\n", opts: Options{Locations: []string{"all"}}, want: "a=10"},
	"a recount":               {text: "Handle,SKU,Location,Available (not editable),On hand (current),On hand (new)\na,A,N,5,7,3\nb,B,N,5,7,\n", want: "A=1 B=5"},
	"one edited column":       {text: edited, want: "2:invalid_value"},
	"the edited column":       {text: edited, opts: Options{Columns: map[string]string{"on_hand": "On hand"}}, want: "L=2"},

	"short rows and parents": {text: variations, want: "tee=2 id:4=6 3:parent_stock 5:named 6:untracked 7:untracked"},
	"untracked and out of stock": {text: variations, opts: Options{UntrackedStock: new(int64(9))},
		want: "tee=2 id:4=6 mug=9 gone=0 3:parent_stock 5:named"},
	"cut off in a quantity": {text: "SKU,Stock,Name\na,12,A\nb,1", err: "row 3 (line 3): the header has 3 cells, but the row has 2"},
	"translated":            {text: translated(""), want: "a=12"},
	"translated, with GTIN": {text: translated("4000001,"), want: "a=12"},

	"products with variants": {text: products, opts: Options{Variants: true},
		want: "tee/Red:38=1 mug=2 2:named 4:named 5:duplicate 6:duplicate 7:untracked"},
	"renamed variants": {text: products, opts: Options{Variants: true, Duplicates: "rename", UntrackedStock: new(int64(9))},
		want: "tee/Red:38=1 mug=2 cap/S=3 cap/M=4 card/G=9 2:named 4:named 5:named 6:named"},
	"variants at locations": {text: inventory, opts: Options{Variants: true, Locations: []string{"all"}}, want: "lamp/L=12 lamp/Blue=1 4:named"},
	"variations":            {text: variations, opts: Options{Variants: true}, want: "tee=2 cap/id:4=6 3:parent_stock 5:named 6:untracked 7:untracked"},
	"parents with stock": {opts: Options{Variants: true}, want: "tee/M=3 tee/tee=2 id:4/cap-s=1 2:named 4:parent_stock",
		text: "ID,Type,SKU,Stock,Parent,Attribute 1 value(s)\n3,variation,,3,id:1,M\n1,variable,tee,2,,\"S, M\"\n" +
			"2,variation,,parent,tee,S\n4,variable,,9,,S\n5,variation,cap-s,1,id:4,S\n"},
	"no products":              {text: warehouses, opts: Options{Variants: true}, err: "--variants needs"},
	"with and without variant": {text: "sku,variant,on_hand\na,S,1\na,,1\n,S,1\nb,S,1\n", want: "b/S=1 2:invalid_value 3:invalid_value 4:no_sku"},
	"settings of variants": {text: "sku,variant,on_hand,max_qty\na,S,1,1\na,M,1,2\nb,S,1,x\nb,M,1,\n",
		want: "2:invalid_value 3:invalid_value 4:invalid_value 5:invalid_value"},
	"faulty groups": {text: "sku,variant,group,on_hand\na,,g,1\nb,S,g,1\nb,S,h,1\nb,M,\x01,1\n", opts: Options{Duplicates: "sum"},
		want: "2:invalid_value 3:duplicate 4:duplicate 5:invalid_value"},

	"no row wins":       {text: warehouses, want: "b=1 2:duplicate 4:duplicate"},
	"sum":               {text: warehouses + "a,-3\n", opts: Options{Duplicates: "sum"}, want: "a=45 b=1"},
	"min":               {text: warehouses, opts: Options{Duplicates: "min"}, want: "a=0 b=1"},
	"nothing to rename": {text: warehouses, opts: Options{Duplicates: "rename"}, want: "b=1 2:duplicate 4:duplicate"},
	"no partial sum":    {text: "sku,on_hand\na,1\na,x\n", opts: Options{Duplicates: "sum"}, want: "2:duplicate 3:invalid_value"},
	"settings conflict": {text: "sku,on_hand,max_qty\na,1,1\na,1,2\n", opts: Options{Duplicates: "sum"}, want: "2:duplicate 3:duplicate"},
	"a huge sum":        {text: "sku,on_hand\n" + strings.Repeat("a,9007199254740991\n", 2049), opts: Options{Duplicates: "sum"}, want: "2:invalid_value"},

	"an ERP": {text: "Nr;Lager;Gr\xf6\xdfe;Menge\nm\xfcsli;1;;1.200,000\nm\xfcsli;2;;5,000\nb;1;;1,5\n", want: "müsli=1205 4:invalid_value",
		opts: Options{Encoding: "cp1252", Decimal: "comma", Locations: []string{"all"},
			Columns: map[string]string{"sku": "nr", "on_hand": "Menge", "location": "Lager"}}},
	"decimal point":     {text: "sku;on_hand\na;1,200\nb;5.000\n", opts: Options{Decimal: "point"}, want: "a=1200 b=5"},
	"an ignored column": {text: "sku,on_hand,mode,colour\na,1,air,red\n", opts: Options{Columns: map[string]string{"mode": ""}}, want: "a=1"},
	"an absent column":  {text: warehouses, opts: Options{Columns: map[string]string{"sku": "Nr"}}, err: `no column "Nr"`},
	"an unknown field":  {text: warehouses, opts: Options{Columns: map[string]string{"qty": "sku"}}, err: `unknown field "qty"`},

	"a late bad byte":       {text: "\ufeffSKU,Stock,Name\na,1," + strings.Repeat("x", maxHeaderBytes) + "\nb,1,\xfc\n", err: "row 3 (line 3): cell 3 is not valid UTF-8"},
	"UTF-8 as a code page":  {text: "sku,on_hand\nmüsli,1\n", opts: Options{Encoding: "latin1"}, err: "omit --encoding"},
	"the mark wins":         {text: "\ufeffsku,on_hand\nmüsli,1\n", opts: Options{Encoding: "latin1"}, want: "müsli=1"},
	"Shift JIS":             {text: "sku,on_hand\n\x92\x83,1\n", opts: Options{Encoding: "shift_jis"}, want: "茶=1"},
	"UTF-16 without a mark": {text: inUTF16(binary.LittleEndian, "sku,on_hand\nü,1\n"), opts: Options{Encoding: "utf-16le"}, want: "ü=1"},
	"half a character":      {text: inUTF16(binary.LittleEndian, "\ufeffsku,on_hand\na,1") + "2", err: "not valid in the file's encoding"},
	"an unknown encoding":   {text: warehouses, opts: Options{Encoding: "ansi"}, err: "--encoding must be"},
}

func TestFilesOfShops(t *testing.T) {
	t.Parallel()
	for name, c := range shopCases {
		t.Run(name, func(t *testing.T) {
			f, err := Parse(strings.NewReader(c.text), c.opts)
			if (err != nil) != (c.err != "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Fatalf("got the error %v, want %q", err, c.err)
			}
			if err != nil {
				return
			}
			var got []string
			for _, item := range f.Items {
				got = append(got, fmt.Sprint(path.Join(item.SKU, item.Variant), "=", *item.Units))
			}
			for _, r := range f.Remarks {
				got = append(got, fmt.Sprint(r.Row, ":", r.Reason))
			}
			wantLines(t, got, strings.Fields(c.want)...)
		})
	}
}

func TestVariantsShareTheSettingsOfOneRow(t *testing.T) {
	t.Parallel()
	wantLines(t, parse(t, "sku,variant,group,on_hand,limit_per_user\na,M,g,1,\na,S,,2,4\n", Options{}), "holdfast",
		`2 {"limit_per_user":4,"sku":"a","variants":[{"group":"g","stock":1,"variant":"M"}]}`,
		`3 {"limit_per_user":4,"sku":"a","variants":[{"stock":2,"variant":"S"}]}`)
}

func TestLongDerivedNamesStayDistinct(t *testing.T) {
	t.Parallel()
	text := fmt.Sprintf("Handle,Option1 Value,Variant Inventory Qty\n%s,S,1\n%[1]s,M,1\n", strings.Repeat("ü", stock.MaxNameBytes))
	if f, err := Parse(strings.NewReader(text), Options{}); err != nil || len(f.Items) != 2 {
		t.Errorf("%+v, %v", f, err)
	}
}

func TestCountOfRenamedVariants(t *testing.T) {
	t.Parallel()
	totals := map[Name]Totals{{SKU: "C"}: {9, 9}, {SKU: "cap:M"}: {2, 1}}
	f, err := Parse(strings.NewReader(products), Options{Duplicates: "rename", CountedAt: countedAt, Before: totals, After: totals})
	if err != nil {
		t.Fatal(err)
	}
	if got := f.Items[3]; got.SoldSeen != 2 || *got.ReturnedSeen != 1 || got.NotExported != "" {
		t.Errorf("got %+v, want the totals of cap:M", got)
	}
}

func TestCountIgnoresTheSettingsOfAnExport(t *testing.T) {
	t.Parallel()
	const export = "sku,on_hand,sold_seen,returned_total,limit_per_user\na,5,0,0,0\n"
	for at, want := range map[time.Time]bool{{}: true, countedAt: false} {
		if got := parse(t, export, Options{CountedAt: at})[1]; strings.Contains(got, "limit_per_user") != want {
			t.Errorf("counted at %v: %s", at, got)
		}
	}
}
