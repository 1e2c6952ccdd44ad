declare module "*.html" {
  const text: string;
  export default text;
}

declare module "uplot/dist/*" {
  const text: string;
  export default text;
}
