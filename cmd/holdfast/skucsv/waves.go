// This file converts between waves and their text in the flag --wave and in the column waves.

package skucsv

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"holdfast/client"
)

// ParseWaves reads waves that are separated by spaces, such as
// "name=near,after=0s name=far,after=10s,cap=5". It leaves names and ranges to the server.
func ParseWaves(text string) (waves []client.Wave, err error) {
	for word := range strings.FieldsSeq(text) {
		wave, err := parseWave(word)
		if err != nil {
			return nil, fmt.Errorf("%.80q: %w", word, err)
		}
		waves = append(waves, wave)
	}
	if waves == nil {
		return nil, errors.New("the value is empty; write a wave such as name=far,after=10s")
	}
	return waves, nil
}

func parseWave(text string) (w client.Wave, err error) {
	seen := make(map[string]bool)
	for pair := range strings.SplitSeq(text, ",") {
		key, value, _ := strings.Cut(pair, "=")
		key = strings.ReplaceAll(key, "_", "-") // the API's spelling is opens_at
		if seen[key] {
			return w, fmt.Errorf("%s is repeated", key)
		}
		seen[key] = true
		if err := setWaveField(&w, key, value); err != nil {
			return w, err
		}
	}
	if w.Name == "" {
		return w, errors.New("name is missing")
	}
	if seen["after"] == seen["opens-at"] {
		return w, errors.New("a wave needs exactly one of after and opens-at")
	}
	return w, nil
}

func setWaveField(w *client.Wave, key, value string) (err error) {
	switch key {
	case "name":
		w.Name = value
	case "after":
		d, err := time.ParseDuration(value)
		if err != nil || d < 0 || d%time.Millisecond != 0 {
			return errors.New("after must be a duration of whole milliseconds, such as 0s or 10m")
		}
		w.AfterMS = new(d.Milliseconds())
	case "opens-at":
		t, err := time.Parse(time.RFC3339, value)
		if err != nil {
			return errors.New("opens-at must be a time such as 2030-01-31T10:00:00Z")
		}
		w.OpensAt = new(t.UTC())
	case "cap":
		w.Cap, err = parseUnits(key, value)
		if err == nil && w.Cap == 0 { // The API would take it for no cap.
			return errors.New("cap must be at least 1; omit it for a wave without a cap")
		}
	case "incentive":
		w.Incentive, err = parseUnits(key, value)
	default:
		return fmt.Errorf("unknown key %.40q; the keys are name, after, opens-at, cap and incentive", key)
	}
	return err
}

// joinWaves is the inverse of ParseWaves.
func joinWaves(waves []client.Wave) string {
	words := make([]string, len(waves))
	for i, w := range waves {
		words[i] = "name=" + w.Name
		if w.AfterMS != nil {
			words[i] += ",after=" + (time.Duration(*w.AfterMS) * time.Millisecond).String()
		}
		if w.OpensAt != nil {
			words[i] += ",opens-at=" + w.OpensAt.Format(time.RFC3339Nano)
		}
		if w.Cap != 0 {
			words[i] += ",cap=" + strconv.FormatInt(w.Cap, 10)
		}
		if w.Incentive != 0 {
			words[i] += ",incentive=" + strconv.FormatInt(w.Incentive, 10)
		}
	}
	return strings.Join(words, " ")
}
