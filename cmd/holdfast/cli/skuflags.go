// This file derives the flags of sku create and sku update, and the output of a SKU's settings,
// from the table stock.SKUSettings.

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
)

// settingFlag is the flag of a SKU's setting.
type settingFlag struct {
	*stock.SKUSetting
	// value converts the flag's value to that of the setting in a request.
	value func() (any, error)
}

// addSettingFlag adds a flag whose default is the setting's value in defaults.
func addSettingFlag(f *pflag.FlagSet, s *stock.SKUSetting, defaults *stock.Spec) settingFlag {
	switch initial := s.In(defaults).(type) {
	case *int64:
		return addIntegerFlag(f, s, *initial)
	case *int32:
		return addIntegerFlag(f, s, int64(*initial))
	case *bool:
		on := f.Bool(s.Flag(), *initial, s.Help)
		return settingFlag{s, func() (any, error) { return *on, nil }}
	case *stock.Time:
		text := f.String(s.Flag(), "", s.Help)
		return settingFlag{s, func() (any, error) { return optionalTime(s.Flag(), *text) }}
	case *stock.Mode:
		return addTextFlag(f, s, initial.String())
	case *stock.Allocation:
		return addTextFlag(f, s, initial.String())
	case *string:
		return addTextFlag(f, s, *initial)
	case *stock.Waves:
		return addWavesFlag(f, s)
	case *stock.AutoFreeze:
		return addAutoFreezeFlag(f, s)
	}
	panic("cli: unsupported type of setting " + s.Name)
}

func addTextFlag(f *pflag.FlagSet, s *stock.SKUSetting, initial string) settingFlag {
	text := f.String(s.Flag(), initial, s.Help)
	return settingFlag{s, func() (any, error) {
		if !utf8.ValidString(*text) { // encoding/json would replace the invalid bytes
			return nil, usagef("--%s is not valid UTF-8", s.Flag())
		}
		return *text, nil
	}}
}

func addWavesFlag(f *pflag.FlagSet, s *stock.SKUSetting) settingFlag {
	texts := f.StringArray(s.Flag(), nil,
		"a `WAVE` such as name=far,after=10s,cap=5,incentive=100, or with opens-at=TIME instead of after; repeatable")
	return settingFlag{s, func() (any, error) {
		waves, err := skucsv.ParseWaves(strings.Join(*texts, " "))
		if err != nil {
			return nil, usagef("--%s: %w", s.Flag(), err)
		}
		return waves, nil
	}}
}

func addAutoFreezeFlag(f *pflag.FlagSet, s *stock.SKUSetting) settingFlag {
	text := f.String(s.Flag(), "",
		"freeze the SKU beyond `LIMITS` such as min-orders=200,max-abandoned-percent=80,max-units-per-minute=5000 (off: never)")
	return settingFlag{s, func() (any, error) {
		limits, err := skucsv.ParseAutoFreeze(*text)
		if err != nil {
			return nil, usagef("--%s: %w", s.Flag(), err)
		}
		return limits, nil
	}}
}

func addIntegerFlag(f *pflag.FlagSet, s *stock.SKUSetting, initial int64) settingFlag {
	if s.IsDuration() {
		d := f.Duration(s.Flag(), fromMS(initial), s.Help)
		if s.Min == 0 {
			return settingFlag{s, func() (any, error) { return optionalMilliseconds(s.Flag(), *d) }}
		}
		return settingFlag{s, func() (any, error) { return milliseconds(s.Flag(), *d) }}
	}
	n := f.Int64(s.Flag(), initial, s.Help)
	return settingFlag{s, func() (any, error) {
		if *n < s.Min {
			return nil, usagef("--%s must be at least %d", s.Flag(), s.Min)
		}
		return *n, nil
	}}
}

// createFlags adds a flag for each setting, with the default that the server would use.
func createFlags(f *pflag.FlagSet) (flags []settingFlag) {
	defaults := stock.DefaultSpec("")
	for _, s := range stock.SKUSettings() {
		flags = append(flags, addSettingFlag(f, s, &defaults))
	}
	return flags
}

// updateFlags adds a flag for each mutable setting. An omitted flag changes nothing, so the help
// shows no defaults.
func updateFlags(f *pflag.FlagSet) (flags []settingFlag) {
	for _, s := range stock.SKUSettings() {
		if s.Mutable() {
			flags = append(flags, addSettingFlag(f, s, &stock.Spec{}))
		}
	}
	return flags
}

// givenSettings returns the body of a request with the settings whose flags were given.
func givenSettings(f *pflag.FlagSet, flags []settingFlag) (map[string]any, error) {
	body := make(map[string]any)
	for _, flag := range flags {
		if !f.Changed(flag.Flag()) {
			continue
		}
		value, err := flag.value()
		if err != nil {
			return nil, err
		}
		body[flag.Name] = value
	}
	return body, nil
}

// sendSettings creates or updates a SKU. The client's typed methods would need a line for each
// setting here.
func sendSettings(ctx context.Context, c *client.Client, method, sku string, body map[string]any) (s client.SKU, err error) {
	err = c.CallAdmin(ctx, method, "/v1/skus/"+url.PathEscape(sku), body, &s)
	return s, err
}

// shownElsewhere has the settings that skuTable or waveTable shows.
var shownElsewhere = map[string]bool{
	"mode": true, "hold_ttl_ms": true, "limit_per_user": true, "max_qty": true,
	"opens_at": true, "closes_at": true, "hot": true, "waves": true,
}

// otherSettings returns the settings that are in use and that no other table shows, as one row. The
// table has no rows if there are none.
func otherSettings(s client.SKU) (table, error) {
	if s.MaxHoldMS == s.HoldTTLMS {
		s.MaxHoldMS = 0 // the API reports the default as the hold TTL
	}
	if s.Allocation == stock.AllocationFirstCome.String() {
		s.Allocation = ""
	}
	members, err := jsonMembers(newSKUJSON(s))
	if err != nil {
		return table{}, err
	}
	members["auto_freeze"] = skucsv.JoinAutoFreeze(s.AutoFreeze)
	var t table
	var cells []any
	for _, setting := range stock.SKUSettings() {
		value := members[setting.Name]
		if shownElsewhere[setting.Name] || value == nil || value == "" || value == false || value == json.Number("0") {
			continue
		}
		if n, ok := value.(json.Number); ok && setting.IsDuration() {
			value, err = time.ParseDuration(n.String() + "ms")
			if err != nil {
				return table{}, fmt.Errorf("%s in the response: %w", setting.Name, err)
			}
		}
		t.head = append(t.head, strings.ToUpper(strings.ReplaceAll(setting.Flag(), "-", " ")))
		cells = append(cells, value)
	}
	if len(cells) > 0 {
		t.add(cells...)
	}
	return t, nil
}

func waveTable(waves []client.Wave) table {
	t := newTable("WAVE", "OPENS", "CAP", "INCENTIVE")
	for _, w := range waves {
		var limit any = ""
		if w.Cap > 0 {
			limit = w.Cap
		}
		t.add(w.Name, w.OpensAt, limit, w.Incentive)
	}
	return t
}

// jsonMembers returns the fields of a struct by their names in JSON. Numbers stay exact.
func jsonMembers(v any) (members map[string]any, err error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&members)
	return members, err
}
