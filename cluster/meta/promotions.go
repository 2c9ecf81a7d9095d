package meta

import (
	"fmt"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

// MaxPromotionsBytes limits Promotions.Document.
const MaxPromotionsBytes = 512 << 10

// Promotions is one version of the cluster's promotions. The zero value is the empty set of a new
// cluster.
type Promotions struct {
	// Version increases by 1 with every change of Document. A restore keeps both.
	Version uint64 `json:"version"`
	// Document is the input of pricing.Parse. The API validates it and apply does not, because the
	// rules may differ between builds, and all replicas must decide alike (R1). It is a string, so
	// that the versions of the table share its memory.
	Document string `json:"document"`
}

// MaxTagBytes is the longest result of Promotions.Tag.
const MaxTagBytes = 20 + 1 + 16

// Tag identifies the set in conditions. It covers the document, because a restored cluster uses the
// lost versions again.
func (p Promotions) Tag() string {
	return fmt.Sprintf("%d-%016x", p.Version, xxhash.Sum64String(p.Document))
}

// Replace stores a document, unless ifTag is set and differs from the current Tag. The
// outcome's Detail.Version is the version afterwards.
func (p *Promotions) Replace(document, ifTag string) Outcome {
	if ifTag != "" && ifTag != p.Tag() {
		return refuse(PreconditionFailed, Detail{Version: p.Version})
	}
	out := assign(&p.Document, document)
	if !out.Replayed {
		p.Version++
	}
	out.Detail.Version = p.Version
	return out
}

// SetPromotions replaces the promotions. Apply checks IfTag, so that of two changes that are
// based on the same version, only one takes effect.
type SetPromotions struct {
	Header
	IfTag    string
	Document string
}

func (c *SetPromotions) apply(t *Table, _ stock.Time) Outcome {
	return t.Promotions.Replace(c.Document, c.IfTag)
}
