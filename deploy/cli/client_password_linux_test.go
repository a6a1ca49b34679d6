package cli

import (
	"bufio"
	"os"
	"strings"
	"testing"
)

func TestPasswordPrompt(t *testing.T) {
	for typed, want := range map[string]string{"se:cret\r": "root:se:cret", "se\x03": "root"} {
		user, terminal, mode := openTerminal(t)
		before := mode()
		cmd := statusCommand()
		cmd.SetIn(terminal)
		cmd.SetErr(terminal)
		err := cmd.ParseFlags([]string{"--user=root"})
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- promptForPassword(cmd, nil) }()
		screen := bufio.NewReader(user)
		_, err = screen.ReadString(' ')
		if err != nil {
			t.Fatal(err)
		}
		_, err = user.WriteString(typed)
		if err != nil {
			t.Fatal(err)
		}
		err = <-ended
		got := cmd.Flag("user").Value.String()
		if got != want || (err != nil) != (want == "root") || mode() != before {
			t.Errorf("%q: got %s, the error %v and the mode %+v", typed, got, err, mode())
		}
		_, err = terminal.WriteString("$")
		if err != nil {
			t.Fatal(err)
		}
		shown, _ := screen.ReadString('$')
		if strings.TrimSpace(shown) != "$" || !strings.Contains(shown, "\n") {
			t.Errorf("after the prompt the terminal shows %q, want only a line break", shown)
		}
	}
}

func TestScriptIsNotPrompted(t *testing.T) {
	_, terminal, _ := openTerminal(t)
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	for _, files := range [][2]*os.File{{null, terminal}, {terminal, null}} {
		root := command()
		root.SetIn(files[0])
		root.SetErr(files[1])
		root.SetArgs([]string{"status", closedAddress(t), "--user=root"})
		err = root.Execute()
		if err == nil || !strings.Contains(err.Error(), "name:password") {
			t.Errorf("got %v", err)
		}
	}
}
