package meta

import "holdfast/stock"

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

// Replace stores a document, unless ifVersion is set and differs from the current version. The
// outcome's Detail.Version is the version afterwards.
func (p *Promotions) Replace(document string, ifVersion *uint64) Outcome {
	if ifVersion != nil && *ifVersion != p.Version {
		return refuse(PreconditionFailed, Detail{Version: p.Version})
	}
	out := assign(&p.Document, document)
	if !out.Replayed {
		p.Version++
	}
	out.Detail.Version = p.Version
	return out
}

// SetPromotions replaces the promotions. Apply checks IfVersion, so that of two changes that are
// based on the same version, only one takes effect.
type SetPromotions struct {
	Header
	IfVersion *uint64
	Document  string
}

func (c *SetPromotions) apply(t *Table, _ stock.Time) Outcome {
	return t.Promotions.Replace(c.Document, c.IfVersion)
}
