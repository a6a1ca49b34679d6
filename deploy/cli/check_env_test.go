package cli

import (
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
)

func checkEnv() error {
	root := command()
	root.SetOut(io.Discard)
	root.SetArgs([]string{"check-env"})
	return root.Execute()
}

func TestCheckEnvNamesEachBadVariable(t *testing.T) {
	err := checkEnv()
	if err != nil {
		t.Fatalf("without variables: %v", err)
	}
	file, err := os.ReadFile("../../docker-compose.yml")
	if err != nil {
		t.Fatal(err)
	}
	_, service, _ := strings.Cut(string(file), "\n  check:\n")
	service, _, _ = strings.Cut(service, "\n\n")
	variables := regexp.MustCompile(`(QUARTET_\w+): \$\{(\w+)`).FindAllStringSubmatch(service, -1)
	if len(variables) == 0 {
		t.Fatal("the service check has no variables")
	}
	for _, names := range variables {
		t.Run(names[2], func(t *testing.T) {
			t.Setenv(names[1], "/missing/"+strings.Repeat("x", 72))
			err := checkEnv()
			if err == nil || !strings.Contains(err.Error(), names[2]) {
				t.Errorf("got %v", err)
			}
		})
	}
}
