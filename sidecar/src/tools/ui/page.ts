import chartScript from "uplot/dist/uPlot.iife.min.js" with { type: "text" };
import chartStyle from "uplot/dist/uPlot.min.css" with { type: "text" };
import html from "./page.html" with { type: "text" };

/**
 * The UI's HTML with its chart library inlined. Import this file only on demand, because Jest can't
 * import text files.
 */
export const page: string = html.replace(
  "<!-- uPlot -->",
  () => `<style>${chartStyle}</style><script>${chartScript}</script>`,
);
