package membership

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
)

// Only recent forecasts of the current leader are returned.
func TestForecastsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f forecastCache
		f.set(2, []api.Forecast{{Node: "x", Action: "replace", Seconds: 9}})
		time.Sleep(4 * time.Second)
		if got := f.forLeader(2); len(got) != 1 || got[0].Seconds != 5 {
			t.Errorf("%+v", got)
		}
		if got := f.forLeader(1); got != nil {
			t.Errorf("for another leader: %+v", got)
		}
		time.Sleep(forecastTTL)
		if got := f.forLeader(2); got != nil {
			t.Errorf("after the TTL: %+v", got)
		}
	})
}
