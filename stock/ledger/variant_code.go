// This file has the SKUs whose variants are single-use codes (R47). A code is stored in the form
// that stock.NormalizeCode gives to what a buyer types, so operators can name it in any spelling.

package ledger

import (
	"cmp"
	"slices"

	"holdfast/stock"
)

// storedName returns the name of the variant that an operator's request means.
func storedName(spec *stock.Spec, name string) string {
	if !spec.Codes {
		return name
	}
	return cmp.Or(stock.NormalizeCode(name), name)
}

// withStoredNames applies storedName to a list. It copies the list, because commands are read-only.
func withStoredNames(spec *stock.Spec, list []UpsertVariant) []UpsertVariant {
	if !spec.Codes {
		return list
	}
	list = slices.Clone(list)
	for i := range list {
		list[i].Name = storedName(spec, list[i].Name)
	}
	return list
}

// checkCodes refuses a code that no buyer could use, and units that belong to no code.
func checkCodes(list []UpsertVariant, withStock bool) stock.Outcome {
	if withStock {
		return invalid("stock", "is not allowed on a SKU with codes; send the codes as variants")
	}
	for _, u := range list {
		if stock.NormalizeCode(u.Name) == "" {
			return aboutVariant(u.Name, invalid("variant", "is not a code that a buyer can type; use a short text of letters and digits"))
		}
	}
	return stock.Outcome{}
}

// refuseCodesAsGoods names no variant, so that a buyer cannot find codes by ordering them.
func refuseCodesAsGoods() stock.Outcome {
	return invalid("sku", "has single-use codes, which cannot be ordered as goods; send the code in codes")
}
