"""Installs each file of a release, and runs the commands of the manual with it."""

import json
import re
import tarfile

from release_case import ARCHITECTURE, RELEASE, ROOT, VERSION, ReleaseCase, code_blocks


class Binary(ReleaseCase):
    def test_the_checksums_cover_every_file(self) -> None:
        checked = {line.removesuffix(": OK") for line in self.shell("sha256sum --check SHA256SUMS").splitlines()}
        self.assertEqual(checked | {"SHA256SUMS"}, {file.name for file in RELEASE.iterdir()})

    def test_it_runs_the_session_of_the_readme(self) -> None:
        self.assertEqual(self.shell("annulus --version"), f"annulus {VERSION}\n")
        self.start_dev()
        for line in code_blocks("README.md", "A first session", "sh")[0].splitlines():
            if line.startswith("annulus watch "):
                log = self.start(line)
                self.shell("annulus put session/8 alice")
                self.wait_for(log, "alice")
            else:
                self.shell(line)
        self.assertEqual([self.shell(f"annulus get {key}") for key in ("greeting", "bob", "report")], ["hello", "30", "done"])

    def test_init_forms_a_store_of_three_with_tls(self) -> None:
        init = self.start("annulus init 127.0.0.11 127.0.0.12 127.0.0.13 --tls certs")
        self.wait_for(init, "--tls-key member.key")
        tls = "--clients Authenticated --tls-ca certs/ca.crt --tls-cert certs/member.crt --tls-key certs/member.key"
        for host in ("127.0.0.11", "127.0.0.12", "127.0.0.13"):
            ports = f"--client-listen {host}:7070 --admin-listen {host}:7170 --peer-listen {host}:7270"
            self.start(f"annulus node --name {host} --data {host} {ports} {tls}")
        self.wait_for(init, "annulus status")
        advice = init.read_text().split("\n\n")[-1]
        self.assertIn("128 of 128 partitions have a leader", self.shell(f"{advice}annulus put k v"))
        self.assertIn("401", self.shell("annulus get k --endpoint https://127.0.0.12:7070 --ca certs/ca.crt", 1))

    def test_the_manifest_for_krew_names_the_archive_with_the_plugin(self) -> None:
        manifest, archive = (RELEASE / "krew.yaml").read_text(), f"annulus-{VERSION}-linux-{ARCHITECTURE}.tar.gz"
        self.assertIn(f'{archive}\n    sha256: "{self.shell(f"sha256sum {archive}").split()[0]}"', manifest)
        for source in re.findall(r'from: "(.*?)"', manifest):
            self.shell(f"ls {source}")
        self.assertIn("console", self.shell("ln -s */annulus kubectl-annulus; ./kubectl-annulus --help"))


class Clients(ReleaseCase):
    def install(self, word: str) -> None:
        lines = code_blocks("docs/install.md", "Client libraries", "sh")[0].splitlines()
        self.shell(next(line for line in lines if line.startswith(word)))
        self.start_dev()

    def test_the_python_package_runs_its_example(self) -> None:
        self.shell("python3 -m venv venv")
        self.environment["PATH"] = f"{self.folder}/venv/bin:{self.environment['PATH']}"
        self.install("pip ")
        (self.folder / "first.py").write_text(code_blocks("node/clients/python/README.md", "A first program", "python")[0])
        self.assertIn("hello\n1\n", self.shell("python3 first.py"))
        self.assertIn(f"Version: {VERSION}\n", self.shell("pip show annulus-client"))

    def test_the_npm_package_runs_its_example(self) -> None:
        self.environment |= {"npm_config_offline": "true", "npm_config_cache": str(self.folder / "cache")}
        self.shell("npm init --yes")
        self.install("npm ")
        (self.folder / "first.mjs").write_text(code_blocks("node/clients/javascript/README.md", "A first program", "js")[0])
        self.assertIn("hello\n1\n", self.shell("node first.mjs"))
        self.assertIn(f"annulus-client@{VERSION}", self.shell("npm list"))


class Debian(ReleaseCase):
    def test_the_package_installs_a_member_and_keeps_its_data(self) -> None:
        self.shell("mkdir layers; mount -t tmpfs none layers; mount -t tmpfs none /run")
        self.addCleanup(self.shell, "umount --lazy /run layers")
        for top in ("etc", "usr", "var"):
            options = f"lowerdir=/{top},upperdir=layers/{top},workdir=layers/{top}.work"
            self.shell(f"mkdir layers/{top} layers/{top}.work; mount -t overlay -o {options} none /{top}")
            self.addCleanup(self.shell, f"umount --lazy /{top}")
        # Container images configure dpkg to leave out documentation.
        self.shell(f"dpkg --path-include='*' --install annulus_{VERSION}_{ARCHITECTURE}.deb")
        self.assertEqual(self.shell("dpkg --verify annulus; systemd-analyze verify --man=no annulus.service"), "")
        self.shell("systemd-analyze security --offline=true --threshold=20 annulus.service")
        self.shell("ls /usr/share/man/man1/annulus-init.1.gz /usr/share/doc/annulus/docs/troubleshooting.md; kubectl-annulus --help")
        self.assertIn("annulus", self.shell("source /usr/share/bash-completion/completions/annulus; complete -p annulus"))

        command = self.shell("sed -n 's/^ExecStart=//p' /usr/lib/systemd/system/annulus.service").strip()
        member = f"setpriv --reuid annulus --regid annulus --clear-groups {command}"
        self.assertIn("name", self.shell(member, 2))
        self.shell("sed -i 's/^#name/name/' /etc/annulus/annulus.yaml; install -d -o annulus -g annulus /var/lib/annulus")
        self.wait_for(self.start(member), "annulus init")
        self.shell("/usr/bin/annulus init 127.0.0.1; /usr/bin/annulus put k v")
        self.assertIn("data is kept", self.shell("dpkg --purge annulus; test ! -e /usr/bin/annulus; ls /var/lib/annulus/*"))


class Kubernetes(ReleaseCase):
    def image(self, name: str, architecture: str) -> str:
        """Checks the labels of an image, and returns its name."""
        with tarfile.open(RELEASE / f"{name}-image-{VERSION}-{architecture}.tar") as archive:
            archive.extractall(self.folder / "image", filter="data")
        manifest = json.loads((self.folder / "image/manifest.json").read_text())[0]
        configuration = json.loads((self.folder / "image" / manifest["Config"]).read_text())
        self.assertEqual(configuration["architecture"], architecture)
        self.assertEqual(configuration["config"]["Labels"]["org.opencontainers.image.version"], VERSION)
        tag: str = manifest["RepoTags"][0]
        return tag

    def test_all_files_name_the_images_of_the_release(self) -> None:
        architectures = [file.stem.split("-")[-1] for file in RELEASE.glob("node-image-*")]
        images = {self.image(name, architecture) for name in ("node", "operator") for architecture in architectures}
        self.assertEqual([image.rsplit("/")[-1] for image in sorted(images)], [f"node:{VERSION}", f"operator:{VERSION}"])
        named = re.compile(r"(?:image|value): (?:\"|\S+:-)([\w./-]+/(?:node|operator):[\w.]+)")
        for text in (
            (RELEASE / "install.yaml").read_text(),
            self.shell(f"helm template --kube-version 1.30.0 annulus-operator-{VERSION}.tgz"),
        ):
            self.assertEqual(set(named.findall(text)), images)
        self.assertEqual(named.findall((RELEASE / "compose.yaml").read_text()), [min(images)])

    def test_install_yaml_has_its_namespace_and_the_definitions_first(self) -> None:
        text = (RELEASE / "install.yaml").read_text()
        kinds = re.findall(r"^kind: (\w+)", text, re.MULTILINE)
        self.assertEqual(kinds[:6], ["Namespace", *["CustomResourceDefinition"] * 5])
        self.assertNotRegex(text, "managed-by: .?Helm")


class Documents(ReleaseCase):
    def test_the_sbom_and_the_list_have_the_same_libraries(self) -> None:
        sbom, text = json.loads((RELEASE / "sbom.cdx.json").read_text()), (RELEASE / "DEPENDENCIES.txt").read_text()
        names = {component["name"] for component in sbom["components"]}
        self.assertLessEqual({"annulus", "annulus-operator", "redb", "kube", "ring", "glibc", "rust-std"}, names)
        self.assertFalse(names & {"proptest", "s3s", "annulus-harness", "serde_derive"})
        listed = {line.split()[0] for line in text.split("\n\n")[1].splitlines()}
        self.assertEqual(listed, {name for name in names if not name.startswith("annulus")})
        self.assertIn("Permission is hereby granted", text)
        references = {entry["ref"] for entry in sbom["dependencies"]}
        self.assertLessEqual({used for entry in sbom["dependencies"] for used in entry["dependsOn"]}, references)

    def test_the_pages_of_the_archive_link_to_its_own_files(self) -> None:
        pages = list(self.folder.glob("annulus-*/**/*.md"))
        links = [(page, path) for page in pages for path in re.findall(r"\]\(([^):#\s]+)[)#]", page.read_text())]
        self.assertGreater(len(links), 500)
        self.assertEqual([f"{page.name}: {path}" for page, path in links if not (page.parent / path).exists()], [])

    def test_the_check_of_the_site_finds_missing_pages_and_anchors(self) -> None:
        self.shell("mkdir site")
        (self.folder / "site/a.html").write_text('<h1 id="top"><a href="#top"><a href="a.html#gone"><a href="b.html">')
        self.environment["PYTHONPATH"] = str(ROOT / "charts/release")
        program = "import manual_site, pathlib; print(manual_site.broken_links(pathlib.Path('site')))"
        self.assertEqual(self.shell(f'python3 -B -c "{program}"'), "['a.html: a.html#gone', 'a.html: b.html']\n")

    def test_the_site_has_its_navigation_and_its_search(self) -> None:
        self.shell(f"tar -xf manual-{VERSION}.tar.gz")
        self.assertIn("docs/troubleshooting.html", self.shell(f"cat manual-{VERSION}/toc.html"))
        self.shell(f"grep --quiet docs/locks.html#fencing manual-{VERSION}/searchindex*.js; ls manual-{VERSION}/docs/console.png")
