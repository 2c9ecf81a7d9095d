// A bcryptprimitives.dll that lets unmodified Go programs run under Wine 8, which Debian 12 has.
#include <windows.h>
#include <ntsecapi.h>

// The Go runtime loads this function at startup.
__declspec(dllexport) BOOL WINAPI ProcessPrng(BYTE *data, SIZE_T size) { return RtlGenRandom(data, size); }

static const DWORD not_implemented = 0xC0000002, invalid_info_class = 0xC0000003;
static DWORD (WINAPI *original)(HANDLE, void *, void *, ULONG, int);

// Wine 8 cannot remove a file with POSIX semantics. Go has a fallback, but uses it only for the
// status that old versions of Windows return. Without this translation, os.RemoveAll fails.
static DWORD WINAPI set_information(HANDLE file, void *io, void *info, ULONG size, int class) {
	DWORD status = original(file, io, info, size, class);
	return status == not_implemented ? invalid_info_class : status;
}

// DllMain points ntdll's export NtSetInformationFile to set_information. An export is an unsigned
// 32-bit offset, so this library must be linked for an address shortly above ntdll.
BOOL WINAPI DllMain(HINSTANCE self, DWORD reason, void *reserved) {
	if (reason != DLL_PROCESS_ATTACH) return TRUE;
	char *ntdll = (char *)GetModuleHandleA("ntdll.dll");
	ULONG_PTR offset = (char *)set_information - ntdll;
	if (offset > MAXDWORD) return TRUE; // a later Wine, which has ntdll elsewhere

	IMAGE_NT_HEADERS *headers = (void *)(ntdll + ((IMAGE_DOS_HEADER *)ntdll)->e_lfanew);
	IMAGE_EXPORT_DIRECTORY *exports =
		(void *)(ntdll + headers->OptionalHeader.DataDirectory[IMAGE_DIRECTORY_ENTRY_EXPORT].VirtualAddress);
	DWORD *functions = (void *)(ntdll + exports->AddressOfFunctions), protection;
	original = (void *)GetProcAddress((HMODULE)ntdll, "NtSetInformationFile");
	for (DWORD *f = functions; f < functions + exports->NumberOfFunctions; f++) {
		if (ntdll + *f != (char *)original) continue;
		if (!VirtualProtect(f, sizeof *f, PAGE_READWRITE, &protection)) return FALSE;
		*f = offset;
		VirtualProtect(f, sizeof *f, protection, &protection);
	}
	return TRUE;
}
