// This file checks a draw without a server. It shares no code with the server's ranking, so that a
// fault there cannot hide itself.

package client

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"
)

// Every error of ParseDraw, Draw.Ranking and Draw.Verify wraps one of these.
var (
	ErrDrawMalformed = errors.New("not a complete export of a draw")
	ErrNotDrawn      = errors.New("the draw has no ranking")
	ErrDrawHash      = errors.New("a hash differs")
	ErrPassedOver    = errors.New("an entry was passed over")
)

// ParseDraw reads an export for Draw.Verify. Use it instead of json.Unmarshal for a file from
// someone else: json.Unmarshal accepts missing members and ignores the case of names, so a forged
// file could show it other entries than it shows to other programs.
func ParseDraw(data []byte) (Draw, error) {
	d, err := parseDraw(data)
	if err != nil {
		return Draw{}, fmt.Errorf("%w: %w", ErrDrawMalformed, err)
	}
	return d, nil
}

func parseDraw(data []byte) (d Draw, err error) {
	if !utf8.Valid(data) {
		return d, errors.New("the file is not UTF-8")
	}
	var m members
	if err := json.Unmarshal(data, &m); err != nil {
		return d, fmt.Errorf("the file is not one JSON object: %w", err)
	}
	err = cmp.Or(m.need("state", &d.State), m.need("commitment", &d.Commitment), m.read("draw_at", &d.DrawAt),
		m.read("public_source", &d.PublicSource), m.read("next_cursor", &d.NextCursor))
	if err != nil || d.State != DrawDrawn {
		return d, err
	}
	var entries []json.RawMessage
	err = cmp.Or(m.need("digest", &d.Digest), m.need("seed", &d.Seed), m.need("public_value", &d.PublicValue), m.need("entries", &entries))
	if err != nil {
		return d, err
	}
	// No hash covers the value, so a draw without a source could otherwise get any ranking.
	if m["public_source"] != nil && (d.PublicSource == "") != (d.PublicValue == "") {
		return d, errors.New("public_source and public_value must be both empty or both set")
	}
	d.Entries = make([]DrawEntry, len(entries))
	for i, raw := range entries {
		e := &d.Entries[i]
		clear(m)
		if json.Unmarshal(raw, &m) != nil {
			return d, fmt.Errorf("entry %d is not an object", i+1)
		}
		err = cmp.Or(m.need("id", &e.ID), m.need("qty", &e.Qty), m.need("score", &e.Score), m.need("wave", &e.Wave),
			m.read("variant", &e.Variant), m.need("result", &e.Result))
		if err != nil {
			return d, fmt.Errorf("entry %d: %w", i+1, err)
		}
	}
	return d, nil
}

// members is a JSON object whose names must match exactly.
type members map[string]json.RawMessage

func (m members) need(name string, value any) error {
	if m[name] == nil || string(m[name]) == "null" {
		return fmt.Errorf("%s is missing", name)
	}
	return m.read(name, value)
}

func (m members) read(name string, value any) error {
	if m[name] == nil {
		return nil
	}
	if err := json.Unmarshal(m[name], value); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// Verify returns the entries of an export from the best rank to the worst, and checks that the
// winners follow from that ranking: no entry that waits or has lost outranks a winner of its wave
// and variant with at least its quantity. With ErrPassedOver, Verify still returns the ranking.
//
// commitment is the value that the shop published before the entries. If it is "", Verify can only
// show that the export agrees with itself. Compare PublicValue with its source yourself.
func (d *Draw) Verify(commitment string) ([]DrawEntry, error) {
	if commitment != "" && !strings.EqualFold(commitment, d.Commitment) {
		return nil, fmt.Errorf("%w: the export has the commitment %q, not the published %q", ErrDrawHash, d.Commitment, commitment)
	}
	ranking, err := d.Ranking()
	for e, winner := range passedOver(ranking) {
		return ranking, fmt.Errorf("%w: %s (qty %d) is %s, but outranks the winner %s (qty %d)",
			ErrPassedOver, e.ID, e.Qty, e.Result, winner.ID, winner.Qty)
	}
	return ranking, err
}

// Ranking is Verify without the checks of the winners and of the published commitment.
func (d *Draw) Ranking() ([]DrawEntry, error) {
	key, err := d.rankingKey()
	if err != nil {
		return nil, err
	}
	type rank struct {
		score int32
		lot   uint64
		index int
	}
	ranks := make([]rank, len(d.Entries))
	var text []byte
	for i, e := range d.Entries {
		text = append(append(text[:0], key[:]...), e.ID...)
		hash := sha256.Sum256(text)
		ranks[i] = rank{e.Score, binary.BigEndian.Uint64(hash[:]), i}
	}
	slices.SortFunc(ranks, func(a, b rank) int {
		return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.lot, b.lot), cmp.Compare(a.index, b.index))
	})
	ranking := make([]DrawEntry, len(ranks))
	for i, r := range ranks {
		ranking[i] = d.Entries[r.index]
	}
	return ranking, nil
}

// rankingKey checks the export, and returns the hash that decides between equal scores.
func (d *Draw) rankingKey() (key [sha256.Size]byte, err error) {
	if d.State != DrawDrawn {
		return key, fmt.Errorf("%w: its state is %q, and only a draw in the state drawn shows its seed", ErrNotDrawn, d.State)
	}
	if d.NextCursor != "" {
		return key, fmt.Errorf("%w: it has a next_cursor, so it is only one page", ErrDrawMalformed)
	}
	seed, err := hex.DecodeString(d.Seed)
	if err != nil || len(seed) != sha256.Size {
		return key, fmt.Errorf("%w: the seed must have 64 hex digits", ErrDrawMalformed)
	}
	if err := checkEntries(d.Entries); err != nil {
		return key, fmt.Errorf("%w: %w", ErrDrawMalformed, err)
	}
	digest := sha256.Sum256(seed)
	if hex.EncodeToString(digest[:]) != d.Commitment {
		return key, fmt.Errorf("%w: the seed does not match the commitment", ErrDrawHash)
	}
	var text []byte
	for _, e := range d.Entries {
		text = fmt.Appendf(append(text[:0], digest[:]...), "%s,%d,%d,%s,%s", e.ID, e.Qty, e.Score, e.Wave, e.Variant)
		digest = sha256.Sum256(text)
	}
	if hex.EncodeToString(digest[:]) != d.Digest {
		return key, fmt.Errorf("%w: the entries do not match the digest, so some were added, removed, moved or changed", ErrDrawHash)
	}
	return sha256.Sum256(slices.Concat(seed, digest[:], []byte(d.PublicValue))), nil
}

// checkEntries rejects a comma in an ID or a wave, because different entries could then have one
// digest. A variant may contain commas, because it ends the text.
func checkEntries(entries []DrawEntry) error {
	seen := make(map[string]bool, len(entries))
	for i, e := range entries {
		id := strings.ToLower(e.ID) // The server ignores the case of an ID.
		switch {
		case !ValidKey(e.ID) || strings.Contains(e.ID, ","):
			return fmt.Errorf("entry %d has the invalid id %q", i+1, e.ID)
		case seen[id]:
			return fmt.Errorf("entry %d repeats the id %s", i+1, e.ID)
		case strings.Contains(e.Wave, ","):
			return fmt.Errorf("entry %d has the invalid wave %q", i+1, e.Wave)
		case e.Qty < 1:
			return fmt.Errorf("entry %d has the qty %d", i+1, e.Qty)
		case !slices.Contains([]string{EntryEntered, EntryWon, EntryLost, EntryCancelled}, e.Result):
			return fmt.Errorf("entry %d has the unknown result %q", i+1, e.Result)
		}
		seen[id] = true
	}
	return nil
}

// passedOver yields each entry that should have won before a winner, with that winner. Whenever the
// winner fitted into its variant's stock and into its wave's cap, the entry fitted too.
func passedOver(ranking []DrawEntry) iter.Seq2[DrawEntry, DrawEntry] {
	return func(yield func(entry, winner DrawEntry) bool) {
		type rivals struct{ wave, variant string }
		largest := make(map[rivals]DrawEntry) // among the winners with a worse rank
		for _, e := range slices.Backward(ranking) {
			key := rivals{e.Wave, e.Variant}
			winner := largest[key]
			if e.Result == EntryWon && e.Qty > winner.Qty {
				largest[key] = e
			}
			unserved := e.Result == EntryEntered || e.Result == EntryLost
			if unserved && e.Qty <= winner.Qty && !yield(e, winner) {
				return
			}
		}
	}
}
