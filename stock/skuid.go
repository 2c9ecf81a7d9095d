package stock

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// SKUID distinguishes a SKU from all others, also from earlier and later ones with its name. It
// never changes, and is never zero.
type SKUID uint64

// ID returns the SKU's identity. It covers the time of the creation, because a restored cluster
// uses the numbers of lost SKUs again.
func (s *SKU) ID() SKUID {
	var buf [MaxNameBytes]byte
	b := strconv.AppendUint(buf[:0], uint64(s.Number), 10)
	b = strconv.AppendInt(append(b, ' '), int64(s.CreatedAt), 10)
	b = append(append(b, ' '), PublicName(s.SKU)...)
	return SKUID(max(1, xxhash.Sum64(b)))
}

// String starts with a letter, which keeps a spreadsheet from reading the ID as a number.
func (id SKUID) String() string { return fmt.Sprintf("s%016x", uint64(id)) }

// ParseSKUID accepts exactly the strings that String returns for the ID of a SKU.
func ParseSKUID(text string) (_ SKUID, ok bool) {
	n, err := strconv.ParseUint(strings.TrimPrefix(text, "s"), 16, 64)
	id := SKUID(n)
	return id, err == nil && id != 0 && id.String() == text
}
