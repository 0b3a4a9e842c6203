package membership

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
)

// Only what the leader of the moment has said of late is passed on.
func TestForecastsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f forecasts
		f.note(2, []api.Forecast{{Node: "x", Action: "replace", Seconds: 9}})
		time.Sleep(4 * time.Second)
		if got := f.of(2); len(got) != 1 || got[0].Seconds != 5 {
			t.Errorf("%+v", got)
		}
		if got := f.of(1); got != nil {
			t.Errorf("of another: %+v", got)
		}
		time.Sleep(forecastFor)
		if got := f.of(2); got != nil {
			t.Errorf("long after: %+v", got)
		}
	})
}
