// Command s3 serves the bucket "backups" from memory on port 9000, for the access key "backup". It runs in a container.
package main

import (
	"log"
	"net/http"
	"strings"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

func main() {
	backend := s3mem.New()
	err := backend.CreateBucket("backups")
	if err != nil {
		log.Fatal(err)
	}
	s3 := gofakes3.New(backend, gofakes3.WithoutVersioning()).Server()
	log.Fatal(http.ListenAndServe(":9000", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), "Credential=backup/") {
			http.Error(w, "unknown access key", http.StatusForbidden)
			return
		}
		s3.ServeHTTP(w, r)
	})))
}
