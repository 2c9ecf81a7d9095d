// This file keeps a shop's product from being imported both with and without --variants. The two
// imports use different names, so the server would put the same units on sale twice.

package skuupload

import (
	"fmt"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
)

// watchTwins selects the names for noteTwin, so that a plan does not store the whole catalogue.
func (p *Plan) watchTwins() {
	p.plainTwins = make(map[string]bool)
	for _, item := range p.trial.file.Items {
		if item.Variant == "" {
			continue
		}
		for _, twin := range item.Twins {
			p.plainTwins[twin] = false
		}
	}
}

func (p *Plan) noteTwin(s *client.SKU) {
	if _, watched := p.plainTwins[s.SKU]; watched {
		p.plainTwins[s.SKU] = s.VariantCount == 0
	}
}

// describeTwin names the SKU that already sells the units of a row, or returns "".
func (p *Plan) describeTwin(item *skucsv.Item) string {
	for _, twin := range item.Twins {
		switch {
		case item.Variant == "" && p.hasVariants[twin]:
			return fmt.Sprintf("its product is on sale as the SKU %q; pass --variants, or delete that SKU", twin)
		case item.Variant != "" && p.plainTwins[twin]:
			return fmt.Sprintf("it is on sale as the SKU %q; omit --variants, or delete that SKU", twin)
		}
	}
	return ""
}
