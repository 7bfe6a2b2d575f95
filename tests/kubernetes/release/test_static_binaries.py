"""Checks what only a real release has: static binaries for each architecture, and their symbols."""

import re
from pathlib import Path

from release_case import ARCHITECTURE, RELEASE, ROOT, VERSION, ReleaseCase

MACHINES = {"amd64": "X86-64", "arm64": "AArch64"}


class StaticBinaries(ReleaseCase):
    def unpack(self, architecture: str) -> list[Path]:
        """Returns the three programs of an architecture."""
        self.shell(f"mkdir {architecture}; tar -xf annulus-{VERSION}-linux-{architecture}.tar.gz -C {architecture}")
        for image in ("node", "operator"):
            self.shell(f"tar -xOf {image}-image-{VERSION}-{architecture}.tar --wildcards '*.tar' | tar -x -C {architecture}")
        names = ("annulus", "annulus-operator", f"annulus-{VERSION}-linux-{architecture}/annulus")
        return [self.folder / architecture / name for name in names]

    def test_each_program_is_static_and_has_its_symbols(self) -> None:
        architectures = [name for name in MACHINES if (RELEASE / f"annulus_{VERSION}_{name}.deb").exists()]
        self.assertIn(ARCHITECTURE, architectures)
        for architecture in architectures:
            self.shell(f"tar -xf symbols-{VERSION}-{architecture}.tar.gz")
            for program in self.unpack(architecture):
                description = self.shell(f"readelf --file-header --sections --segments --dynamic --notes {program}")
                self.assertIn(MACHINES[architecture], description)
                self.assertNotRegex(description, "INTERP|NEEDED|symtab")
                self.assertNotRegex(program.read_bytes().decode("latin-1"), f"{re.escape(str(ROOT))}/|\\.cargo/registry")
                build_id = re.findall(r"Build ID: (\w+)", description)[0]
                symbols = f".build-id/{build_id[:2]}/{build_id[2:]}.debug"
                self.assertIn(".debug_line", self.shell(f"readelf --sections {symbols} 2>/dev/null"))
                self.assertRegex(self.shell(f"nm --demangle {symbols} | grep '::main$'"), r"annulus(_operator)?::main")

    def test_the_lookup_of_a_name_loads_no_library_of_the_machine(self) -> None:
        (self.folder / "nsswitch.conf").write_text("hosts: mdns4_minimal resolve [!UNAVAIL=return] files\n")
        self.shell("mount --bind nsswitch.conf /etc/nsswitch.conf")
        self.addCleanup(self.shell, "umount /etc/nsswitch.conf")
        self.start_dev()
        self.shell("strace --follow-forks --trace=%file --output=calls annulus put k v --endpoint localhost:7070")
        calls = (self.folder / "calls").read_text()
        self.assertIn("/etc/hosts", calls)
        self.assertNotIn("libnss", calls)
