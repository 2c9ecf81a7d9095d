// This file turns the table of a SKU's settings into the fields of the console's editor.

package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"holdfast/stock"
)

// SettingsPath is the URL path of SettingsFile.
const SettingsPath = "/console/sku-settings.js"

// field describes an input; see static/fields.js.
type field struct {
	Name      string   `json:"name"`
	Label     string   `json:"label"`
	Type      string   `json:"type"`
	Group     string   `json:"group,omitempty"`
	Help      string   `json:"help,omitempty"`
	Default   any      `json:"default,omitempty"`
	Immutable bool     `json:"immutable,omitempty"`
	Choices   []string `json:"choices,omitempty"`
	Members   []field  `json:"members,omitempty"`
	Item      string   `json:"item,omitempty"`
	MaxItems  int      `json:"maxItems,omitempty"`
}

var waveMembers = []field{
	{Name: "name", Label: "Name", Type: "text"},
	{Name: "opens_at", Label: "Opens at", Type: "time"},
	{Name: "after_ms", Label: "Or delay from creation", Type: "duration"},
	{Name: "cap", Label: "Cap in units", Type: "integer"},
	{Name: "incentive", Label: "Incentive", Type: "integer"},
}

var autoFreezeMembers = []field{
	{Name: "max_abandoned_percent", Label: "Abandoned orders in %", Type: "integer"},
	{Name: "min_orders", Label: "Minimum orders", Type: "integer"},
	{Name: "max_units_per_minute", Label: "Units per minute", Type: "integer"},
}

// SettingsFile returns the JavaScript module that describes a table of settings. It omits those of
// shadow SKUs, because a shadow key cannot open the console.
func SettingsFile(table []*stock.SKUSetting) *File {
	var fields []field
	for _, s := range table {
		if !s.ShadowOnly {
			fields = append(fields, fieldOf(s))
		}
	}
	list, _ := json.Marshal(fields) // These types cannot fail.
	const module = "export const maxNewVariants = %d;\nexport const settings = %s;\n"
	return newFile(SettingsPath, fmt.Appendf(nil, module, stock.MaxNewVariants, list))
}

// formWording adapts the help of a flag to a form, which has a date picker and labels.
var formWording = strings.NewReplacer(", RFC 3339", "", "hold TTL", "time to pay", "_", " ")

func fieldOf(s *stock.SKUSetting) field {
	words := strings.ReplaceAll(strings.TrimSuffix(s.Name, "_ms"), "_", " ")
	help := formWording.Replace(s.Help)
	f := field{
		Name: s.Name, Label: cmp.Or(s.Label, capitalize(words)), Group: s.Group, Help: capitalize(help) + ".",
		Default: s.Default, Immutable: !s.Mutable(),
	}
	switch v := s.In(new(stock.DefaultSpec(""))).(type) {
	case *int64, *int32:
		f.Type = "integer"
		if s.IsDuration() {
			f.Type = "duration"
		}
	case *bool:
		f.Type = "boolean"
	case *string:
		f.Type = "text"
	case *stock.Time:
		f.Type = "time"
	case *stock.Mode:
		f.Type = "choice"
		f.Choices = stock.ModeNames()
		f.Default = v.String()
	case *stock.Allocation:
		f.Type = "choice"
		f.Choices = stock.AllocationNames()
		f.Default = v.String()
	case *stock.Waves:
		f.Type = "list"
		f.Members = waveMembers
		f.Item = "wave"
		f.MaxItems = stock.MaxWaves
	case *stock.AutoFreeze:
		f.Type = "object"
		f.Members = autoFreezeMembers
	default:
		panic("console: unsupported type of setting " + s.Name)
	}
	return f
}

func capitalize(text string) string { return strings.ToUpper(text[:1]) + text[1:] }
