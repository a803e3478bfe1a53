// Accessibility and layout checks. Runs axe-core on each screen, for phone and desktop, in light and dark
// themes.

import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { expect, type Page, test } from '@playwright/test'
import { DESKTOP, type Device, PHONE, type Testbed } from './testbed.ts'

/** Maximum cumulative layout shift of a screen. 0.1 is the Web Vitals threshold for "good". */
const MAX_LAYOUT_SHIFT = 0.1
/** The themes differ only in their colors, so the other rules run in one of them. */
const AXE_RULES_BY_THEME = {
  light: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'],
  dark: ['color-contrast', 'link-in-text-block'],
}

/**
 * Checks all screens of the web UI at `url`. `screens` prepares the browser page and returns the routes.
 * `isLive` skips the layout shift check, for screens with live data.
 */
export async function checkAccessibility(
  testbed: Testbed,
  url: string,
  screens: (page: Page) => Promise<readonly string[]>,
  isLive = false,
): Promise<void> {
  const violations: string[] = []
  for (const device of [PHONE, DESKTOP])
    for (const colorScheme of ['light', 'dark'] as const) {
      const reducedMotion = colorScheme === 'dark' ? 'reduce' : 'no-preference'
      const page = await testbed.openPage(url, device, { colorScheme, reducedMotion, bypassCSP: true })
      for (const screen of await screens(page)) {
        await openScreen(page, screen)
        await waitForScreen(page)
        violations.push(...(await findAxeViolations(page, `${screen} ${colorScheme}`, colorScheme)))
        await assertNoOverflow(page)
        if (reducedMotion === 'reduce') {
          await assertNoMotion(page)
          // Check shifts only in this pass, because the zoom check of the other pass moves everything.
          if (!isLive) await assertNoLayoutShift(page, screen)
        } else {
          await assertControlsAreDrawnWell(page, screen)
          if (device === PHONE) await assertNoCoveredControls(page, screen)
          await assertFitsZoomed(page, device)
        }
      }
      await page.context().close()
    }
  expect(violations).toEqual([])
}

/** Checks a state that has no route of its own, such as a dialog. The page needs `bypassCSP`. */
export async function checkCurrentScreen(page: Page, name: string): Promise<void> {
  expect.soft(await findAxeViolations(page, name)).toEqual([])
  await assertNoOverflow(page)
  await assertControlsAreDrawnWell(page, name)
  await assertNoCoveredControls(page, name)
}

/** Checks the current screen in both themes, and leaves screenshots in the test's output directory. */
export async function checkInBothThemes(page: Page, name: string): Promise<void> {
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme })
    await page.screenshot({ path: test.info().outputPath(`${name}-${colorScheme}.png`) })
    expect.soft(await findAxeViolations(page, name, colorScheme)).toEqual([])
  }
  await assertNoOverflow(page)
  await assertControlsAreDrawnWell(page, name)
  if (page.viewportSize()!.width === PHONE.viewport.width) await assertNoCoveredControls(page, name)
}

async function findAxeViolations(
  page: Page,
  name: string,
  theme: keyof typeof AXE_RULES_BY_THEME = 'light',
): Promise<string[]> {
  if (await page.evaluate("typeof axe === 'undefined'"))
    await page.evaluate(readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'))
  const { violations } = await page.evaluate<{ violations: { id: string; nodes: { html: string }[] }[] }>(
    `axe.run({ runOnly: ${JSON.stringify(AXE_RULES_BY_THEME[theme])} })`,
  )
  return violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0]!.html.slice(0, 120)}`)
}

/** Navigates to a screen and restarts the layout shift measurement. */
function openScreen(page: Page, screen: string): Promise<void> {
  return page.evaluate(`{
    const shifts = (window.shifts = [])
    new PerformanceObserver((list) => shifts.push(...list.getEntries().map(({ value }) => value)))
      .observe({ type: 'layout-shift' })
    location.hash = ${JSON.stringify(screen)}
  }`)
}

/** Waits until the screen has loaded, including its lazy parts. */
export async function waitForScreen(page: Page): Promise<void> {
  await page.getByRole('heading', { level: 1 }).waitFor({ state: 'attached' })
  await page.locator('[aria-busy=true]').first().waitFor({ state: 'detached' })
}

/**
 * Asserts that the arrow of each drop-down list is clear of its border and its text, and that the focus ring
 * of each text field is around the box that the user sees.
 */
async function assertControlsAreDrawnWell(page: Page, screen: string): Promise<void> {
  const faults = await page.evaluate<string[]>(`{
    const visible = (selector) =>
      [...(document.querySelector(':modal') ?? document).querySelectorAll(selector)].filter((each) => each.checkVisibility())
    const hasClearArrow = (select) => {
      const { appearance, backgroundImage, backgroundPositionX, paddingRight } = getComputedStyle(select)
      const gaps = (backgroundPositionX.match(/[\\d.]+(?=px)/g) ?? [0]).map(Number)
      return appearance === 'none' && backgroundImage !== 'none' &&
        gaps.every((gap) => gap >= 8 && gap + 8 <= parseFloat(paddingRight))
    }
    const hasRingAroundBox = (field) => {
      field.focus({ preventScroll: true })
      const ringed = [field, field.parentElement].map((each) => getComputedStyle(each))
        .find(({ outlineStyle }) => outlineStyle !== 'none')
      return ringed && (ringed.borderTopWidth !== '0px' || ringed.backgroundColor !== 'rgba(0, 0, 0, 0)')
    }
    const focused = document.activeElement
    const faults = [
      ...visible('select').filter((each) => !hasClearArrow(each)).map((each) => 'arrow: ' + each.outerHTML.slice(0, 80)),
      ...visible(':is(textarea, input:not([type]), [type=text], [type=search]):enabled')
        .filter((each) => !hasRingAroundBox(each)).map((each) => 'focus ring: ' + each.outerHTML.slice(0, 80)),
    ]
    document.activeElement.blur()
    focused.focus({ preventScroll: true })
    faults
  }`)
  expect.soft(faults, `badly drawn controls on ${screen}`).toEqual([])
}

/** Asserts that nothing animates when reduced motion is requested. */
async function assertNoMotion(page: Page): Promise<void> {
  const moving = await page.evaluate<number>(
    `[...document.querySelectorAll('*')].map((each) => getComputedStyle(each))
      .filter((style) => style.transitionDuration !== '0s' || style.animationName !== 'none').length`,
  )
  expect(moving, 'elements that animate despite reduced motion').toBe(0)
}

/**
 * Asserts that the layout fits at 200 % (WCAG 1.4.4), by enlarging the text on phones and zooming on
 * desktops.
 */
async function assertFitsZoomed(page: Page, { viewport, ...device }: Device): Promise<void> {
  const size = (text: string) => page.evaluate(`document.documentElement.style.fontSize = '${text}'`)
  if ('isMobile' in device) await size('200%')
  else await page.setViewportSize({ width: viewport.width / 2, height: viewport.height / 2 })
  // Plots follow a `ResizeObserver`, which runs after the callbacks of the next frame.
  await page.evaluate('new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))')
  await assertNoOverflow(page)
  if ('isMobile' in device) await size('')
  else await page.setViewportSize(viewport)
}

/** Asserts that the layout did not shift while the screen loaded. */
async function assertNoLayoutShift(page: Page, screen: string): Promise<void> {
  const shifted = await page.evaluate<number>('shifts.reduce((sum, value) => sum + value, 0)')
  expect(shifted, `layout shift of ${screen}`).toBeLessThanOrEqual(MAX_LAYOUT_SHIFT)
}

/** Asserts that nothing scrolls sideways, and that the scrolling area cuts nothing off. */
export async function assertNoOverflow(page: Page): Promise<void> {
  const overflow = await page.evaluate<string[]>(`
    [document.documentElement, ...document.querySelectorAll('.scroll-area')]
      .filter((area) => area.scrollWidth > area.clientWidth)
      .map((area) => {
        const wide = [...area.querySelectorAll('*')].filter((each) =>
          each.scrollWidth > each.clientWidth + 1 && getComputedStyle(each).overflowX === 'visible')
        return location.hash + ': ' + (wide.at(-1) ?? area).outerHTML.slice(0, 200)
      })`)
  expect.soft(overflow, 'elements that overflow horizontally').toEqual([])
}

/**
 * Asserts that a tap on the middle or near an edge of each visible control reaches that control, after
 * scrolling to it. While a modal dialog is open, only its controls count.
 */
export async function assertNoCoveredControls(page: Page, screen: string): Promise<void> {
  await page.evaluate(
    'Promise.allSettled(document.getAnimations().map(({ finished }) => finished)).then(() => {})',
  )
  const covered = await page.evaluate<string[]>(`
    [...(document.querySelector(':modal') ?? document).querySelectorAll('a, button, input, select, textarea, summary')]
      .filter((control) => control.checkVisibility({ visibilityProperty: true }) && !control.closest('.visually-hidden'))
      .flatMap((control) => {
        control.scrollIntoView({ block: 'center', inline: 'center' })
        const { left, top, width, height } = control.getClientRects()[0]
        const cover = [[0.5, 0.5], [0.1, 0.5], [0.9, 0.5], [0.5, 0.1], [0.5, 0.9]]
          .map(([x, y]) => document.elementFromPoint(left + x * width, top + y * height))
          .find((hit) => !control.contains(hit) && hit?.closest('label')?.control !== control)
        return cover === undefined ? [] : [control.outerHTML.slice(0, 80) + ' under ' + cover?.outerHTML.slice(0, 80)]
      })`)
  expect.soft(covered, `covered controls on ${screen}`).toEqual([])
}
