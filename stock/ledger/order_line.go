// This file has the lines of a request, and what an idempotency key covers of them (R43). The key
// covers the request and not the pick, so a replay never depends on the stock.

package ledger

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

func compareLines(a, b stock.Wanted) int {
	return cmp.Or(strings.Compare(a.SKU, b.SKU), strings.Compare(a.Variant, b.Variant),
		cmp.Compare(a.Kind, b.Kind), strings.Compare(a.Ref, b.Ref), slices.Compare(a.AnyOf, b.AnyOf))
}

// describe names the line in a refusal. It shortens the names to keep within stock.MaxReasonBytes.
func describe(line *stock.Wanted) string {
	text := quoteShort(stock.PublicName(line.SKU))
	if line.Variant != "" {
		text += " variant " + quoteShort(line.Variant)
	}
	if line.Ref != "" {
		text += " ref " + quoteShort(line.Ref)
	}
	return text
}

func quoteShort(name string) string {
	const maxBytes = 40
	return `"` + strings.ToValidUTF8(name[:min(len(name), maxBytes)], "") + `"`
}

// NormalizeLines returns the lines sorted, with those of one identity added up. If they are
// invalid, it returns the Detail.Reason for the field lines instead.
func NormalizeLines(requested []stock.Wanted) (lines []stock.Wanted, problem string) {
	if len(requested) == 0 || len(requested) > stock.MaxLines {
		return nil, fmt.Sprintf("must have 1 to %d lines", stock.MaxLines)
	}
	sorted := slices.Clone(requested)
	slices.SortFunc(sorted, compareLines)
	lines = make([]stock.Wanted, 0, len(sorted))
	var total lineTotal
	for i, line := range sorted {
		if i > 0 && sorted[i-1].SKU != line.SKU {
			total = lineTotal{}
		}
		problem = total.add(&line)
		if problem != "" {
			return nil, problem
		}
		if i == 0 || compareLines(sorted[i-1], line) != 0 {
			lines = append(lines, line)
			continue
		}
		same := &lines[len(lines)-1]
		if same.UnitPrice.Present() || line.UnitPrice.Present() {
			return nil, "have " + describe(&line) + " twice, with a price; give the lines different refs, or send one line"
		}
		if same.Amount.Present() || line.Amount.Present() {
			return nil, "have " + describe(&line) + " twice, with an amount; give the lines different refs, or send one line"
		}
		same.Qty += line.Qty
		same.Optional = same.Optional && line.Optional
	}
	return lines, ""
}

// lineTotal adds up the lines of one SKU.
type lineTotal struct {
	qty, amount int64
	picks       bool
}

// add returns the reason why the line is invalid beside the earlier ones, or "".
func (t *lineTotal) add(line *stock.Wanted) (problem string) {
	switch {
	case line.Qty < 1:
		return "must have a qty of at least 1"
	case line.Qty > math.MaxInt64-t.qty:
		return "have quantities whose sum overflows"
	case line.Amount.Value() > stock.MaxAmount-t.amount:
		return fmt.Sprintf("have amounts for %s that add up to more than %d", quoteShort(stock.PublicName(line.SKU)), int64(stock.MaxAmount))
	case !line.Picks():
	case line.Variant != "":
		return "have " + describe(line) + " with any_of; send either variant or any_of"
	case len(line.AnyOf) > stock.MaxAnyOf:
		return fmt.Sprintf("have %s with more than %d names in any_of; name groups instead", describe(line), stock.MaxAnyOf)
	case t.picks:
		return "have a second line with any_of, " + describe(line) + "; an order can have one for each SKU"
	}
	t.qty += line.Qty
	t.amount += line.Amount.Value()
	t.picks = t.picks || line.Picks()
	return ""
}

func codeLines(c *stock.Codec, lines *[]stock.Wanted) {
	for i := range stock.Slice(c, lines, stock.MaxLines) {
		c.Wanted(&(*lines)[i])
	}
}

// SetLines makes c an order of normalized lines, which all have one SKU. It keeps the slice.
func (c *Place) SetLines(lines []stock.Wanted) {
	c.SKU = lines[0].SKU
	c.Variant = ""
	c.Qty = 0
	c.Amount = stock.NoAmount
	for i := range lines {
		c.Qty += lines[i].Qty
		c.Amount = c.Amount.Add(lines[i].Amount)
	}
	if isSimple(lines) && !lines[0].Picks() {
		c.Variant = lines[0].Variant
		return
	}
	c.Options = new(*c.Options.orZero())
	c.Options.Lines = lines
}

// isSimple reports whether a row can store the request without a cart.
func isSimple(lines []stock.Wanted) bool {
	return len(lines) == 1 && lines[0].Ref == "" && !lines[0].Optional && !isPriced(&lines[0])
}

// isNamed reports whether the request is checked like a plain order, whatever its price.
func isNamed(lines []stock.Wanted) bool {
	line := &lines[0]
	plain := line.Ref == "" && !line.Optional && !line.Picks() && line.Kind == stock.KindGoods
	return len(lines) == 1 && plain && line.Amount.Value() <= stock.MaxAmount
}

func isPriced(line *stock.Wanted) bool {
	return line.UnitPrice.Present() || line.Kind != stock.KindGoods
}

// keyedLine is what an idempotency key covers of a line, besides its SKU.
type keyedLine struct {
	variant, ref string
	qty          int64
	amount       stock.Amount
	// anyOf is a digest of Wanted.AnyOf, or 0. It is short because rows store it. A collision only
	// turns the refusal of a reused key into a replay.
	anyOf    uint32
	optional bool
}

func keyedLineOf(line *stock.Wanted) keyedLine {
	k := keyedLine{variant: line.Variant, ref: line.Ref, qty: line.Qty, amount: line.Amount, optional: line.Optional}
	if line.Picks() {
		var d statehash.Digest
		d.Texts(line.AnyOf...)
		k.anyOf = max(1, uint32(d>>32))
	}
	return k
}

// digest continues the digest of the earlier lines, which starts at 0.
func (k keyedLine) digest(earlier uint64, sku string) uint64 {
	d := statehash.Digest(earlier)
	d.Texts(sku, k.variant, k.ref)
	d.Words(uint64(k.qty), uint64(k.amount), bit(k.optional)|uint64(k.anyOf)<<1)
	return uint64(d)
}

func digestLine(earlier uint64, sku string, line *stock.Wanted) uint64 {
	d := statehash.Digest(keyedLineOf(line).digest(earlier, sku))
	if isPriced(line) {
		d.Words(uint64(line.Kind), uint64(line.UnitPrice))
		d.Texts(string(line.Discounts))
	}
	return uint64(d)
}

// DigestLines identifies the normalized lines of a placement for replays.
func DigestLines(lines []stock.Wanted) (digest uint64) {
	for i := range lines {
		digest = digestLine(digest, lines[i].SKU, &lines[i])
	}
	return digest
}

// keyedLine returns the simple request that has led to a row with the given first line.
func (r *row) keyedLine(variant string, qty int64, amount stock.Amount) keyedLine {
	if r.anyOf != 0 {
		variant = "" // It was picked.
	}
	return keyedLine{variant: variant, qty: qty, amount: amount, anyOf: r.anyOf}
}

// requestOf returns what cart.request would be for a row without a cart.
func (l *Ledger) requestOf(r *row) uint64 {
	return r.keyedLine(l.variantName(r.variant), r.qty, r.amount).digest(0, l.spec.SKU)
}

// keyedOrder is what an idempotency key covers of a Place. That excludes the hold and the waitlist,
// which an order does not store.
type keyedOrder struct {
	user, clientRef, wave string
	score                 int32
	// A simple request has only, so that a refusal can name the field. Any other has a digest.
	only   keyedLine
	digest uint64
}

func (c *Place) keyed() keyedOrder {
	o := c.Options.orZero()
	k := keyedOrder{user: c.User, clientRef: c.ClientRef, wave: o.Wave, score: o.Score}
	switch {
	case len(o.Lines) == 0:
		k.only = keyedLine{variant: c.Variant, qty: c.Qty, amount: c.Amount}
	case isSimple(o.Lines):
		k.only = keyedLineOf(&o.Lines[0])
	case o.Request != 0:
		k.digest = o.Request
	default:
		for i := range o.Lines {
			k.digest = digestLine(k.digest, c.SKU, &o.Lines[i])
		}
	}
	return k
}

// keyed returns the request of a row, whose original reply was first.
func (r *row) keyed(first *stock.Order) keyedOrder {
	k := keyedOrder{user: first.User, clientRef: first.ClientRef, only: r.keyedLine(first.Variant, first.Qty, first.Amount)}
	if first.Entry != nil {
		k.wave = first.Entry.Wave
		k.score = first.Entry.Score
	}
	if len(r.cart) == 0 {
		return k
	}
	if request := r.loadCart().request; request != k.only.digest(0, first.SKU) {
		k.only = keyedLine{}
		k.digest = request
	}
	return k
}

// linesDigest returns the result of DigestLines for the request.
func (k keyedOrder) linesDigest(sku string) uint64 {
	if k.digest != 0 {
		return k.digest
	}
	return k.only.digest(0, sku)
}

// differs lists the fields in which c differs from the first request with its key.
func (c *Place) differs(first keyedOrder) []string {
	k := c.keyed()
	if k == first {
		return nil
	}
	byDigest := k.digest != 0 || first.digest != 0
	return differing(
		comparison{"user", k.user == first.user},
		comparison{"lines", !byDigest || k.linesDigest(c.SKU) == first.linesDigest(c.SKU)},
		comparison{"qty", byDigest || k.only.qty == first.only.qty},
		comparison{"amount", byDigest || k.only.amount == first.only.amount},
		comparison{"variant", byDigest || k.only.variant == first.only.variant},
		comparison{"any_of", byDigest || k.only.anyOf == first.only.anyOf},
		comparison{"client_ref", k.clientRef == first.clientRef},
		comparison{"score", k.score == first.score},
		comparison{"wave", k.wave == first.wave})
}
