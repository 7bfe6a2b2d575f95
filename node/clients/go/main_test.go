package annulus

import (
	"flag"
	"log"
	"testing"
)

// TestMain runs more tests at once than the machine has cores, because they mostly wait for timers. The flag -parallel overrides this.
func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "16"); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
