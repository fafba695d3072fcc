# SPDX-License-Identifier: Apache-2.0
"""Tests the installation with pip, the types and the documentation."""

import inspect
import os
import re
import shutil
import signal
import sys

from support import BUILD, SOURCE, BusTest, harness, need, shmbus

import how_to  # on the path that support has set

PROJECT = SOURCE / "bindings/python"


class PackageTest(BusTest):
    def test_pip_installs_a_package_for_the_stable_abi(self):
        need("pip", "setuptools", "wheel")
        work = self.bus.directory

        # Copies without permissions, because a release is tested in a read-only tree.
        ignored = shutil.ignore_patterns("*.so", "*.o", "build")
        shutil.copytree(PROJECT, work / "project", ignore=ignored, copy_function=shutil.copyfile)
        for directory, _, _ in os.walk(work / "project"):
            os.chmod(directory, 0o755)

        (work / "libbus.pc").write_text(
            f"Name: libbus\nDescription: -\nVersion: {shmbus.library_version()}\n"
            f"Cflags: -I{SOURCE}/libbus\nLibs: -L{BUILD}/.libs -lbus\n"
        )

        env = {**self.environment(), "PKG_CONFIG_PATH": str(work), "CFLAGS": "-O0 -g0"}
        env["PYTHONPATH"] = str(work / "site")
        options = ["--no-build-isolation", "--no-index", "--no-compile", "--target", work / "site"]
        pip = [sys.executable, "-m", "pip", "install", *options]
        self.run_program(*pip, work / "project", env=env)

        self.assertIn("Tag: cp39-abi3-", next(work.glob("site/*.dist-info/WHEEL")).read_text())
        for name in ("_native.abi3*.so", "_native.pyi", "py.typed"):  # 3.15 adds the platform
            self.assertTrue(list((work / "site/shmbus").glob(name)), name)

        # pip and make each have a list of what belongs to the package.
        for path in PROJECT.glob("shmbus/**/*.py"):
            for root in work / "site", BUILD / "bindings/python":
                self.assertTrue((root / path.relative_to(PROJECT)).exists(), (root, path))

        self.run_program(*self.script("shmbus.Producer().send(topic, b'installed')"), env=env)
        self.assertEqual(self.values(), [b"installed"])

    def test_the_package_imports_no_framework(self):
        code = "import sys; print({'celery', 'django', 'kombu'} & set(sys.modules))"
        self.assertEqual(self.run_program(*self.script(code)).stdout, "set()\n")

    def test_the_stubs_name_what_the_module_has(self):
        stubs = (PROJECT / "shmbus/_native.pyi").read_text()
        found = set()
        for name, value in vars(shmbus._native).items():
            found |= {name, *(vars(value) if inspect.isclass(value) else ())}

        declared = set(re.findall(r"(?:def|class) ([A-Za-z]\w*)", stubs))
        self.assertEqual({name for name in found if not name.startswith("_")}, declared | {"Error"})

    def test_everything_public_is_documented(self):
        for name in shmbus.__all__:
            value = getattr(shmbus, name)
            members = vars(value).items() if inspect.isclass(value) else ()
            for member in [value] + [m for n, m in members if not n.startswith("_")]:
                self.assertTrue(not callable(member) or member.__doc__, member)

    def test_a_wrong_libbus_is_rejected(self):
        self.assertEqual(shmbus.__version__, shmbus.library_version())

        check = shmbus._client.check_library_version
        check("1.2.3", "1.10.0")
        for library in ("1.1.9", "2.2.3"):
            with self.assertRaisesRegex(ImportError, f"does not work with libbus {library}"):
                check("1.2.3", library)

    def programs(self, text):
        """Returns a command for each Python program in a text."""
        blocks = re.findall(r"```python\n(.*?)```", text, re.S)
        return [[sys.executable, "-u", "-c", block] for block in blocks]

    def test_the_guide_to_scheduled_jobs(self):
        section = how_to.sections(how_to.read("queues"))["Jobs for later"]
        cancelling, unique, recurring = self.programs(section)
        self.assertEqual(self.run_program(*cancelling).stdout, "4102444800000/greeting\n")
        self.run_program(*unique)

        self.bus.busctl("queue", "create", "report")
        self.bus.busctl("produce", "--at", "2020-01-01", "--name", "daily", "report", stdin="x\n")
        worker = self.bus.spawn(recurring, "worker", env=self.environment())
        worker.wait_for_line("report for .* 2020")
        self.bus.busctl("produce", "report", stdin="by hand\n")
        worker.until(lambda _: worker.count("report") == 2, "a second report")
        self.assertEqual(worker.stop(), 0, worker.tail())

    def test_the_guides_to_queues_and_services(self):
        def terminate(process):
            process.signal(signal.SIGTERM)
            self.assertEqual(process.wait(), 0, process.tail())

        sections = how_to.sections(how_to.read("queues"))
        del sections["Jobs for later"]
        sender, *workers, canceller = self.programs("".join(sections.values()))
        for command in workers:
            self.run_program(*sender)
            worker = self.bus.spawn(command, "worker", env=self.environment())
            worker.wait_for_line("mail to anna@example.org")
            terminate(worker)
        self.run_program(*canceller)

        server, client, handler = self.programs(how_to.read("services"))
        process = self.bus.spawn(server, "server", env=self.environment())

        def call(_):
            return self.bus.busctl("request", "shout", stdin="x\n", check=False).stdout

        process.until(call, "the server")
        self.assertEqual(self.run_program(*client).stdout, "b'HELLO'\n")
        terminate(process)

        # The guide's last program is only a handler, which does not list the user of this test.
        code = handler[-1] + 'with shmbus.Server("tokens") as server: server.run(handle)'
        process = self.bus.spawn(self.script(code), "tokens", env=self.environment())

        def is_rejected(_):
            done = self.bus.busctl("request", "tokens", stdin="x\n", check=False)
            return "you may not issue tokens" in done.stderr

        process.until(is_rejected, "the server")
        terminate(process)

    def test_the_guide_to_transactions(self):
        text = how_to.read("transactions").replace("$ python3", f"$ {sys.executable}")
        with harness.Bus() as bus:
            bus.start()
            how_to.follow(bus, text, self.environment())

    def test_readme(self):
        need("numpy")
        blocks = re.findall(r"```python\n(.*?)```", (PROJECT / "README.md").read_text(), re.S)
        output = self.run_program(sys.executable, "-c", "\n".join(blocks)).stdout
        self.assertEqual(output, "b'hello'\n0 b'python' b'hello'\n7.0\nb'hello'\n")
