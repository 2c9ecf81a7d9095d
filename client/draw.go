package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// MaxDrawPage is the most entries that Client.Draw can return at once.
const MaxDrawPage = 10000

// ErrDrawChanged reports that the pages of an export belong to different draws.
var ErrDrawChanged = errors.New("the draw was replaced during the export, by a new SKU with its name or by a restore; export it again")

// Draw is the public record of a ranked SKU. It has no user names. Hashes and the seed are hex.
type Draw struct {
	State      string `json:"state"`
	Commitment string `json:"commitment"`
	// DrawAt is nil until the first entry of a SKU with a window.
	DrawAt       *time.Time `json:"draw_at"`
	PublicSource string     `json:"public_source"`
	// Digest is the hash of all entries. It and Entries are set once the draw is sealed.
	Digest string `json:"digest,omitempty"`
	// Seed and PublicValue are set only in the state DrawDrawn.
	Seed        string `json:"seed,omitempty"`
	PublicValue string `json:"public_value"`
	// Entries are the orders from before DrawAt, in the order of their arrival.
	Entries    []DrawEntry `json:"entries,omitzero"`
	NextCursor string      `json:"next_cursor,omitempty"`
}

// The values of Draw.State.
const (
	DrawEntering  = "entering"
	DrawSealed    = "sealed"
	DrawDrawn     = "drawn"
	DrawCalledOff = "called_off"
)

// MarshalJSON implements json.Marshaler. Like the server, it writes public_value only with the
// seed, and then even if the value is empty.
func (d Draw) MarshalJSON() ([]byte, error) {
	type plain Draw
	body := struct {
		PublicValue *string `json:"public_value,omitempty"`
		plain
	}{plain: plain(d)}
	if d.Seed != "" {
		body.PublicValue = &d.PublicValue
	}
	return json.Marshal(body)
}

// DrawEntry is an order that takes part in a draw. Qty is as it was placed.
type DrawEntry struct {
	ID      string `json:"id"`
	Qty     int64  `json:"qty"`
	Score   int32  `json:"score"`
	Wave    string `json:"wave"`
	Variant string `json:"variant"`
	Result  string `json:"result"`
}

// The values of DrawEntry.Result. All but the first are final.
const (
	EntryEntered   = "entered"
	EntryWon       = "won" // whatever happened to the order afterwards
	EntryLost      = "lost"
	EntryCancelled = "cancelled"
)

// Draw returns a ranked SKU's draw with one page of its entries. An empty cursor selects the first
// page, and limit 0 selects 1,000 entries.
func (c *Client) Draw(ctx context.Context, sku, cursor string, limit int) (Draw, error) {
	query := pageQuery(cursor, cmp.Or(limit, 1000))
	return do[Draw](ctx, c, c.admin.call("GET", skuPath(sku)+"/draw?"+query.Encode(), nil))
}

// SubmitDraw gives a draw the value of its public source, and returns the draw without entries. It
// needs no key, because a repetition changes nothing.
func (c *Client) SubmitDraw(ctx context.Context, sku, publicValue string) (Draw, error) {
	return do[Draw](ctx, c, c.admin.call("POST", c.conditional(skuPath(sku)+"/draw"), object{"public_value": publicValue}))
}

// ExportDraw returns a draw with all its entries, for publication and for Draw.Verify. It works
// while entries win: each entry had its result at some time during the call, and no entry seems to
// have been passed over unless it was. Config.Timeout applies to each page.
func (c *Client) ExportDraw(ctx context.Context, sku string) (Draw, error) {
	d, err := c.readDraw(ctx, sku)
	if errors.Is(err, ErrDrawChanged) && d.State == DrawSealed {
		// It was drawn or called off meanwhile, which happens only once.
		sealed := d
		d, err = c.readDraw(ctx, sku)
		if err == nil && d.Digest != sealed.Digest {
			err = ErrDrawChanged
		}
	}
	if err == nil && d.State == DrawDrawn {
		err = c.refreshPassedOver(ctx, sku, &d)
	}
	if err != nil {
		return Draw{}, err
	}
	return d, nil
}

// readDraw joins all pages. After ErrDrawChanged, the draw has the state of the first page.
func (c *Client) readDraw(ctx context.Context, sku string) (Draw, error) {
	d, err := c.Draw(ctx, sku, "", MaxDrawPage)
	for err == nil && d.NextCursor != "" {
		var page Draw
		page, err = c.Draw(ctx, sku, d.NextCursor, MaxDrawPage)
		switch {
		case err != nil:
		case page.State != d.State || !page.hasInputsOf(&d):
			err = ErrDrawChanged
		case page.NextCursor == d.NextCursor: // for example, a cache that ignores the query
			err = notHoldfast(errors.New("a page of the draw repeats its cursor"))
		default:
			d.Entries = append(d.Entries, page.Entries...)
			d.NextCursor = page.NextCursor
		}
	}
	return d, err
}

// hasInputsOf reports whether both draws have the same ranking. The digest covers the commitment.
func (d *Draw) hasInputsOf(other *Draw) bool {
	return d.Digest == other.Digest && d.Seed == other.Seed && d.PublicValue == other.PublicValue
}

// refreshPassedOver corrects the results that are older than a winner's. An entry can win after its
// page was read, and a worse entry before its page is read. The first then seems passed over.
//
// A second reading shows the end of each such entry, because it had ended before that winner won.
// Only these entries take their new result. Every entry that had to end before them is among them,
// so the new winners cause no further doubt, however fast entries win.
func (c *Client) refreshPassedOver(ctx context.Context, sku string, d *Draw) error {
	ranking, err := d.Ranking()
	if err != nil {
		return nil // The export is the evidence, and Verify reports the fault.
	}
	stale := make(map[string]bool)
	for entry := range passedOver(ranking) {
		stale[entry.ID] = true
	}
	if len(stale) == 0 {
		return nil
	}
	later, err := c.readDraw(ctx, sku)
	if err != nil {
		return err
	}
	if !later.hasInputsOf(d) {
		return ErrDrawChanged
	}
	if len(later.Entries) != len(d.Entries) {
		return notHoldfast(fmt.Errorf("one draw has %d and then %d entries", len(d.Entries), len(later.Entries)))
	}
	for i, entry := range d.Entries {
		if stale[entry.ID] && entry.Result == EntryEntered {
			d.Entries[i].Result = later.Entries[i].Result
		}
	}
	return nil
}
