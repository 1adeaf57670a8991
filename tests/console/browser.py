"""Chromium, with the two ways in which a person uses a page: the mouse, and the keyboard alone."""

import os
import shutil

from cluster import wait_until
from selenium import webdriver
from selenium.common.exceptions import WebDriverException
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By

TABS_MAX = 80


class Browser:
    """A browser that ends with the `with` block. A dialog fails the next command."""

    def __init__(self):
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium")
        for flag in ["--headless=new", "--disable-background-networking", "--disable-component-update",
                     "--no-proxy-server", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars",
                     "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]:
            options.add_argument(flag)
        if os.geteuid() == 0:
            options.add_argument("--no-sandbox")  # Chromium has no sandbox for root
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options)
        self.driver.set_script_timeout(120)
        self.uses_keyboard, self.clicks = False, 0
        self.look("light")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.driver.quit()

    def look(self, kind, height=None):
        """Switches to `light`, `dark` or `narrow`."""
        self.resize(375 if kind == "narrow" else 1100, height or 700)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if kind == "dark" else "light"}
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [scheme]})

    def resize(self, width, height):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)

    def open(self, url):
        self.driver.get(url)
        self.clicks = 0

    def script(self, source, *arguments):
        return self.driver.execute_script(source, *arguments)

    def text(self, selector="main"):
        return self.script("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def wait_for(self, words, selector="main"):
        try:
            wait_until(lambda: words in self.text(selector), words)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.driver.current_url} says:\n{self.text(selector)}") from None

    def messages(self):
        """Returns the new lines of the browser's console."""
        return [entry["message"] for entry in self.driver.get_log("browser")]

    def press(self, *keys):
        ActionChains(self.driver).send_keys(*keys).perform()

    def navigate(self, act):
        """Acts, and waits for the next page."""
        self.script("window.isOld = true")
        act()

        def is_loaded():
            try:
                return self.script("return !window.isOld && document.readyState === 'complete'")
            except WebDriverException as error:
                if "alert" in str(error):
                    raise
                return False  # between two pages

        wait_until(is_loaded, "the next page")

    def choose(self, label, row=""):
        """Activates the first link or button with this label, in a row with this text. Counts as a click."""
        scope = f"//tr[td[1][normalize-space()='{row}']]" if row else ""
        target = self.driver.find_element(By.XPATH, f"{scope}//*[self::a or self::button][normalize-space()='{label}']")
        self.clicks += 1
        if not self.uses_keyboard:
            return self.navigate(target.click)
        for _ in range(TABS_MAX):
            if self.driver.switch_to.active_element == target:
                return self.navigate(lambda: self.press(Keys.ENTER))
            self.press(Keys.TAB)
        raise AssertionError(f"the key Tab does not reach {label}")

    def search(self, text):
        """Searches for a name. Counts as a click."""
        self.clicks += 1
        if self.uses_keyboard:
            self.press("/")
        else:
            self.driver.find_element(By.ID, "search").click()
        self.navigate(lambda: self.press(text, Keys.ENTER))

    def log_in(self, url, user):
        self.open(url)
        wait_until(lambda: self.script("return document.activeElement.name === 'user'"), "the focus in the form")
        self.navigate(lambda: self.press(user, Keys.TAB, user, Keys.ENTER))
        self.messages()  # the form itself has status 401

    def screenshot(self, kind, path):
        self.look(kind)
        self.look(kind, min(self.script("return document.documentElement.scrollHeight"), 2400))
        self.driver.save_screenshot(str(path))
        self.look(kind)

    def accessibility_violations(self, axe):
        if not self.script("return !!window.axe"):
            self.script(axe)
        return self.driver.execute_async_script("""
            axe.run().then(({violations}) => arguments[0](
                violations.map(({id, nodes}) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`)));""")
