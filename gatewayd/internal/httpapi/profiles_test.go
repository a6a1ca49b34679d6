package httpapi

import (
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// contend makes one goroutine wait for another one's lock.
func contend() {
	var mu sync.Mutex
	var holders sync.WaitGroup
	for range 2 {
		holders.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			time.Sleep(5 * time.Millisecond)
		})
	}
	holders.Wait()
}

func TestMutexAndBlockProfilesHaveSamples(t *testing.T) {
	defer runtime.SetMutexProfileFraction(runtime.SetMutexProfileFraction(0))
	defer runtime.SetBlockProfileRate(0)
	handler, err := New(Config{WithoutJSON: true, Profiles: true}, Deps{Health: memberState{}})
	if err != nil {
		t.Fatal(err)
	}
	deadline := time.Now().Add(time.Minute)
	for _, name := range []string{"mutex", "block"} {
		for profile := ""; !strings.Contains(profile, "httpapi.contend"); {
			if time.Now().After(deadline) {
				t.Fatalf("the %s profile has no sample of the contended lock:\n%s", name, profile)
			}
			contend()
			response := httptest.NewRecorder()
			handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/debug/pprof/"+name+"?debug=1", nil))
			profile = response.Body.String()
		}
	}
}
