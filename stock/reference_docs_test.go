package stock_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"holdfast/internal/testkit/docstest"
	"holdfast/stock"
)

func TestDocsOfSKUSettings(t *testing.T) {
	defaults := stock.DefaultSpec("")
	defaults.ShadowTTLMS = stock.DefaultShadowTTLMS
	var rows [][]string
	for _, s := range stock.SKUSettings() {
		initial := fmt.Sprint("`", reflect.ValueOf(s.In(&defaults)).Elem(), "`")
		if _, isTime := s.In(&defaults).(*stock.Time); isTime || initial == "``" || s.Name == "auto_freeze" {
			initial = "none"
		}
		limits := ""
		if s.Max != 0 {
			limits = fmt.Sprintf("%d to %d", s.Min, s.Max)
		}
		rows = append(rows, []string{
			"`" + s.Name + "`", "`--" + s.Flag() + "`", initial, limits, yesOrNo(s.Mutable()), yesOrNo(s.Column), s.Help,
		})
	}
	header := []string{"setting", "flag", "default", "range", "can change", "in SQL", "meaning"}
	docstest.Section(t, "docs/reference/api.md", "sku settings", docstest.Table(header, rows))
}

func yesOrNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func TestDocsOfEventTypes(t *testing.T) {
	var rows [][]string
	for _, kind := range stock.AllEventTypes() {
		info := kind.Info()
		var data []string
		for _, f := range info.Data {
			if f == stock.FieldSettings {
				data = append(data, "all settings")
			} else {
				data = append(data, "`"+string(f)+"`")
			}
		}
		rows = append(rows, []string{"`" + info.Name + "`", info.Help, strings.Join(data, ", ")})
	}
	docstest.Section(t, "docs/guides/feed.md", "event types", docstest.Table([]string{"type", "meaning", "data"}, rows))
}
